"""Checks and unpacks the updates that clients send."""

from math import isnan

import numpy as np

from flame.config.condition import Condition
from flame.core.messages import Update
from flame.methods.algorithm.wire_format import OWN
from flame.methods.method import Bag, Key
from flame.methods.uploads import Uploads
from flame.policies.server_log import logging_to
from flame.roles.roster import Assignment
from flame.tensors.result_digests import ResultTensor
from flame.vectors import Vector, finite


def further_arrays(sent: Bag) -> Bag:
    """Return the arrays of an upload besides `delta`, read-only and under the user's names."""
    return {
        name.removeprefix(OWN): np.broadcast_to(array, array.shape)
        for name, array in sent.items()
        if name != "delta"
    }


class Intake:
    """Reads updates as the condition's method defines them.

    not_finite: the clients whose updates were taken since the last finite one.
    diverged: the clients whose latest update wasn't finite.
    """

    def __init__(self, condition: Condition, uploads: Uploads) -> None:
        self._seed, self._method = condition.seed, condition.method
        self.not_finite: set[str] = set()
        self.diverged: set[str] = set()
        self._uploads = uploads

    def find_fault(self, row: Assignment, update: Update) -> str | None:
        """Say what is wrong with the answer to `row`; None if nothing is.

        An answer must repeat the numbers of its assignment, and carry the arrays that the method
        defines.
        """
        echo = (update.version, update.bin, update.iteration, update.stamp)
        asked = (row.version, row.bin, row.iteration, row.due)
        if echo != asked:
            return f"has (version, bin, iteration, due) {echo}, but its assignment has {asked}"
        if update.samples < 0 or update.utility < 0:
            return f"has {update.samples} samples and a utility of {update.utility:g}"
        with logging_to(None):  # it decodes at arrival, which may fall into any cycle
            return self._uploads.fault(update.payload.tensors, self.seed(row))

    def take(self, row: Assignment, update: Update, theta: Vector) -> tuple[Vector, Bag]:
        """Return the pseudo-gradient (p,) at theta, and all arrays of the upload."""
        sent = self._uploads.unpack(update.payload.tensors)
        delta = self._method.delta(sent, self.seed(row), self._uploads.layout, theta)
        travelled = update.payload.tensors.get("delta")
        is_checked = isinstance(travelled, ResultTensor) and travelled.is_finite
        sound = (is_checked and delta is sent.get("delta")) or finite(delta)
        sound = sound and all(finite(each) for each in sent.values() if each is not delta)
        if self._method.has_personal_models and not update.samples and isnan(update.loss):
            sound = False  # the client's own model has diverged, which no upload need show
        self.not_finite = set() if sound else self.not_finite | {row.node}
        (self.diverged.discard if sound else self.diverged.add)(row.node)
        return delta, sent

    def seed(self, row: Assignment) -> int:
        """Return the seed of the work of a row."""
        if row.seed is None:
            key = Key(self._seed, row.node, row.version, row.bin, row.draw, row.id)
            row.seed = self._method.seed(key)
        return row.seed
