"""What the rule `online` of a system model sees (docs/devices.md#availability-by-a-rule)."""

from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray

from flame.errors import ConfigError

RULE = "`online` of the `system_model`"


@dataclass(frozen=True, slots=True)
class Clients:
    """All clients in one step. An array has an entry for each client, by its number.

    count: the number of clients, also of those that haven't joined or have left.
    step: the round, from 0. Rounds that were skipped count too. With `every_s`, it is the number
        of such periods that have passed.
    seed: of the run.
    rng: a NumPy generator that depends only on the seed and `step`. So all algorithms meet the
        same draws.
    notes: a dict, as the previous step has left it. It is kept in checkpoints.
    """

    count: int
    step: int
    seed: int
    rng: np.random.Generator = field(repr=False)
    notes: dict[Any, Any]
    _time_s: float | None
    _joules: NDArray[np.float64] | None
    _labels: NDArray[np.int64] | None
    _read: set[str] = field(default_factory=set, repr=False)

    @property
    def time_s(self) -> float:
        """The simulated time at which this step began. It needs the setting `every_s`."""
        remedy = "give it `every_s`, the seconds of a step: write `every_s: float = 1` in its class"
        return self._given("time_s", self._time_s, remedy)

    @property
    def joules(self) -> NDArray[np.float64]:
        """What each client has spent on the jobs and questions that have ended, and on waiting
        until the last model.
        """
        remedy = "give it `watts`, or give `hardware` whose devices all have watts"
        return self._given("joules", self._joules, remedy).copy()

    @property
    def labels(self) -> NDArray[np.int64]:
        """How many training samples each client has of each class, (clients, classes). It needs
        `wants_labels = True` in the class.
        """
        return self._given("labels", self._labels, "give it `wants_labels = True`").copy()

    def _given[T](self, name: str, value: T | None, remedy: str) -> T:
        if value is None:
            raise ConfigError(f"{RULE} reads `clients.{name}`", remedy)
        self._read.add(name)
        return value


def as_answer(returned: Any, count: int) -> NDArray[np.bool_]:
    """Return a bool for each client. Raises ConfigError for chances, or the numbers of clients."""
    found = np.asarray(returned)
    if found.dtype != np.bool_ or found.shape not in ((), (count,)):
        what = f"{found.dtype} of the shape {found.shape}" if found.ndim else repr(returned)
        raise ConfigError(
            f"{RULE} returns {what:.80}",
            f"return a bool for each of the {count} clients, as in"
            " `clients.rng.random(clients.count) < 0.5`",
        )
    return np.broadcast_to(found, count).copy()
