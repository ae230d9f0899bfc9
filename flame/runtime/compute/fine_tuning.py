"""Trains a copy of a model on one client's samples, and scores it (`fine_tune`).

A client has the same batches and draws each time, from a seed of its own. So a curve shows only
how the model has changed, and the run's training stays as it is without this setting.
"""

import fnmatch
from collections.abc import Mapping, Sequence
from copy import copy
from dataclasses import replace
from math import isnan, nan
from typing import NamedTuple

import numpy as np

from flame.config.condition import Condition
from flame.core.rng import derive
from flame.errors import ConfigError
from flame.methods.method import Given
from flame.tasks.task import OpenTask
from flame.tasks.views import view_of
from flame.vectors import Vector, finite


class TunedScores(NamedTuple):
    """On a client's test and validation samples; NaN if it has none, or the metric has no value."""

    tested: float
    validated: float


class FineTuning:
    """Fine-tunes the models of a condition that has this setting."""

    def __init__(self, task: OpenTask, condition: Condition) -> None:
        assert condition.fine_tune is not None
        self._task = copy(task)
        # In a stack, these steps would regroup those of other jobs, and so change their rounding.
        vars(self._task).pop("objective", None)
        self._seed, self._only = condition.seed, condition.fine_tune.only
        self._method, names = (
            condition.fine_tune.local_sgd(condition.method),
            task.facts.layout.names,
        )
        self._moving = {name for pattern in self._only for name in fnmatch.filter(names, pattern)}

    @np.errstate(over="ignore", invalid="ignore")
    def scores(self, client: str, model: Mapping[str, Vector]) -> TunedScores | None:
        """Return the scores of a client's fine-tuned copy of a model; None if that has diverged."""
        task = self._task
        sets = task.held_out(client), task.validation_rows(client)
        if not any(map(len, sets)):
            return TunedScores(nan, nan)
        seed = derive(self._seed, "fine_tune", client)
        task.start_request(seed)
        with task._holding({name: values for name, values in model.items() if name != "theta"}):
            # The module keeps the buffers that these steps leave.
            own = {"theta": self._trained(Given(client, 0, 0, seed, model["theta"], {}, {}))}
            if not finite(own["theta"]):
                return None
            found = [task.score_rows(rows, own) if len(rows) else nan for rows in sets]
            unscored = (rows for rows, score in zip(sets, found, strict=True) if isnan(score))
            is_lost = any(task._has_nan_outputs(rows, own) for rows in unscored if len(rows))
        return None if is_lost else TunedScores(*found)

    def _trained(self, given: Given) -> Vector:
        method, layout, moving = self._method, self._task.facts.layout, self._moving or None
        batches = method.batches(self._task, given)
        return method.optimize(batches, layout, given, given.theta, moving=moving)[0].weights

    def check(self, tuned: Sequence[str], at_hand: str) -> None:
        """Raise ConfigError if one of these clients can't train. at_hand: one to try it on."""
        task, names = self._task, self._task.facts.layout.names
        for pattern in self._only:
            if not fnmatch.filter(names, pattern):
                what = f"`fine_tune.only` matches no tensor with `{pattern}`"
                raise ConfigError(what, f"choose from {', '.join(names)}")
        known = task.facts.samples
        samples = {name: known[name] if name in known else len(task.rows(name)) for name in tuned}
        try:
            self._method.check(view_of(task, facts=replace(task.facts, samples=samples)), at_hand)
        except ConfigError as error:
            hint = error.hint.replace("method.batch_size", "fine_tune.batch_size")
            raise ConfigError(f"in `fine_tune`, {error.what}", hint) from error
