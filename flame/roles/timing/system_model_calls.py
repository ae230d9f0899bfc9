"""Lets the condition's `system_model` change each job, before its due time is promised.

Its notes live here, and so in each checkpoint. A client learns only the time of its work, and the
size with which its reply counts.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from copy import copy
from functools import partial
from math import ceil, nan
from typing import Any

import numpy as np

from flame.config.condition import Condition
from flame.config.fleet.system_model import PlannedJob, SystemModel
from flame.core.rng import derive
from flame.core.time import in_seconds, seconds
from flame.errors import ConfigError
from flame.hardware.device import Watts
from flame.roles.timing.job_phases import JobTerms, Trip

GIVEN = ("client", "number", "seed", "version", "time_s", "steps", "is_question", "number_bytes")
"""The fields of a job that a model can only read."""
CHANGEABLE = (
    "work_s",
    "fixed_s",
    "watts",
    "down_bytes",
    "up_bytes",
    "down_mbit",
    "up_mbit",
    "more_latency_s",
    "send_at_s",
    "server_s",
)
MOST = 1e9
"""The largest number of seconds or watts. Stamps hold nine times as much."""
MOST_BYTES = 1e15


class ModelledSystem:
    """A system model with its state.

    watts: returns a client's usual power; None if the run has no joules.
    ready: returns when the upload of a trip that is sent at a stamp could begin.
    number_bytes: as in `PlannedJob`.
    """

    def __init__(
        self,
        condition: Condition,
        model: SystemModel,
        watts: Callable[[str], Watts | None],
        ready: Callable[[Trip, int], int],
        number_bytes: int,
    ) -> None:
        self._number_bytes = number_bytes
        self._model, self._nodes, self._seed = model, condition.nodes, condition.seed
        self._condition, self._watts, self._ready = condition, watts, ready
        self._numbers = Counter[tuple[str, bool]]()
        self._notes = defaultdict[str, dict[Any, Any]](dict)
        self._shared: dict[Any, Any] = {}

    def apply(
        self,
        trips: Sequence[Trip],
        assigned: Sequence[tuple[float, Mapping[str, Any]]] | None,
        version: int,
        stamp: int,
    ) -> list[Trip]:
        """Return the trips as the model leaves them. Raises ConfigError for an invalid value.

        assigned: the steps and controls of each trip; None for a selector's questions.
        """
        jobs = [self._job(trip, version, stamp, is_question=assigned is None) for trip in trips]
        for job, (steps, controls) in zip(jobs, assigned or (), strict=False):
            job.steps, job.controls = steps, controls
        before = [*map(copy, jobs)]
        if jobs:
            apply_in_place(self._model, jobs)
        for job, given in zip(jobs, before, strict=True):
            _check_unchanged(job, given)
        return [*map(self._changed, trips, jobs, strict=True)]

    def _job(self, trip: Trip, version: int, stamp: int, *, is_question: bool) -> PlannedJob:
        node, watts = trip.node, self._watts(trip.node)
        number = self._numbers[node, is_question]
        self._numbers[node, is_question] += 1
        purpose = "modelled question" if is_question else "modelled job"
        return PlannedJob(
            client=self._nodes.index(node),
            number=number,
            seed=self._seed,
            version=version,
            time_s=in_seconds(stamp),
            down_bytes=trip.down_bytes,
            up_bytes=trip.up_bytes,
            steps=0,
            is_question=is_question,
            controls={},
            rng=np.random.default_rng(derive(self._seed, purpose, node, number)),
            notes=self._notes[node],
            shared=self._shared,
            condition=self._condition,
            number_bytes=self._number_bytes,
            _ready_s=partial(self._ready_s, trip, stamp),
            work_s=in_seconds(trip.work_ns),
            watts=None if watts is None else dict(watts),
        )

    def _ready_s(self, trip: Trip, stamp: int, job: PlannedJob) -> float:
        return in_seconds(self._ready(self._changed(trip, job), stamp))

    def _changed(self, trip: Trip, job: PlannedJob) -> Trip:
        work_s = _amount(job, "work_s", job.work_s)
        work_ns = trip.work_ns if work_s == in_seconds(trip.work_ns) else max(1, seconds(work_s))
        down, up = _size(job, "down_bytes", job.down_bytes), _size(job, "up_bytes", job.up_bytes)
        server_s = _amount(job, "server_s", job.server_s)
        latency_s = _amount(job, "more_latency_s", job.more_latency_s)
        of_replies = {"up_bytes": up, "server_s": server_s, "more_latency_s": latency_s}
        for name, value in of_replies.items():
            if job.is_question and value:
                raise _invalid(job, name, value, "leave it at 0 if `job.is_question`")
        if (fixed_s := _amount(job, "fixed_s", job.fixed_s)) > work_s:
            raise _invalid(job, "fixed_s", fixed_s, "add these seconds to `job.work_s` too")
        terms = JobTerms(
            _rate(job, "down_mbit", job.down_mbit, down),
            _rate(job, "up_mbit", job.up_mbit, up),
            seconds(_amount(job, "send_at_s", job.send_at_s)),
            _watts_of(job, self._watts(trip.node)),
            more_up_bytes=up - trip.up_bytes,
            server_ns=seconds(server_s),
            fixed_ns=seconds(fixed_s),
            latency_ns=seconds(latency_s),
        )
        return Trip(trip.node, down, work_ns, up, terms)


def apply_in_place(model: SystemModel, jobs: Sequence[PlannedJob]) -> None:
    """Raises ConfigError if the model returns its changes, which would be lost."""
    apply: Callable[[list[PlannedJob]], object] = model.apply
    own = [*jobs]  # it may sort its list
    if (result := apply(own)) is not None and result is not own:
        what = "`apply` of the `system_model` returns or yields something, which has no effect"
        raise ConfigError(what, "change the jobs in place, and return nothing")


def _check_unchanged(job: PlannedJob, given: PlannedJob) -> None:
    for name in GIVEN:
        if (value := getattr(job, name)) != getattr(given, name):
            raise _invalid(given, name, value, f"change only `{'`, `'.join(CHANGEABLE)}`")
    for name in ("notes", "shared"):
        if (value := getattr(job, name)) is not getattr(given, name):
            raise _invalid(given, name, value, "a new dict isn't kept, so change its items")


def _as_float(value: Any) -> float:
    try:
        return float(value)
    except TypeError, ValueError, RuntimeError:
        return nan


def _amount(job: PlannedJob, name: str, value: Any, most: float = MOST) -> float:
    if not 0 <= (number := _as_float(value)) <= most:
        raise _invalid(job, name, value, f"give a number from 0 to {most:g}")
    return number


def _size(job: PlannedJob, name: str, value: Any) -> int:
    return ceil(round(_amount(job, name, value, MOST_BYTES), 6))  # 1.1 x 50 is 55.00000000000001


def _rate(job: PlannedJob, name: str, value: Any, size: int) -> float | None:
    if value is None or _as_float(value) == size == 0:  # a rate may be made from the size
        return None
    if not (mbit := _as_float(value)) > 8e-6 * size / MOST:
        remedy = "give a positive rate at which the transfer ends, or None for that of `network`"
        raise _invalid(job, name, value, remedy)
    return mbit


def _watts_of(job: PlannedJob, usual: Watts | None) -> Watts | None:
    if job.watts is None and usual is None:
        return None
    if usual is None:
        remedy = "the run counts no joules; give the system model its setting `watts`"
        raise _invalid(job, "watts", job.watts, remedy)
    if not isinstance(job.watts, Mapping) or job.watts.keys() != Watts.model_fields.keys():
        remedy = f"give a dict with exactly the keys {', '.join(Watts.model_fields)}"
        raise _invalid(job, "watts", job.watts, remedy)
    watts = {key: _amount(job, f"watts[{key!r}]", each) for key, each in job.watts.items()}
    return None if watts == vars(usual) else Watts(**watts)


def _invalid(job: PlannedJob, name: str, value: Any, remedy: str) -> ConfigError:
    what = f"`system_model` sets `{name}` to {value} in job {job.number} of client {job.client}"
    return ConfigError(what, remedy)
