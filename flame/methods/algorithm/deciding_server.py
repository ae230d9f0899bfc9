"""What `send` and `schedule` work with, beside the tensors of the server.

Both run in the server, between two of its decisions. So they may keep plain values in its own
state, the notes, and `schedule` may decide what happens next. Its decisions are only collected
here; `flame.roles.scheduler_calls` carries them out.
"""

import pickle
from collections.abc import Callable, Iterable
from copy import deepcopy
from dataclasses import dataclass, field, replace
from math import isfinite
from numbers import Number
from typing import Any, Self

import numpy as np
from torch import Tensor

from flame.core.computations import Call
from flame.core.time import in_seconds, seconds
from flame.errors import ConfigError
from flame.methods.algorithm.jobs import Job
from flame.methods.algorithm.lost_writes import current_trial
from flame.methods.algorithm.server import Server

LATEST_S = 1e9
PLAIN = (Number, str, bytes, type(None), np.generic, np.ndarray, Tensor, Job)


@dataclass
class Agenda:
    """What one call of `schedule` is told, and what it decides.

    working: returns the jobs without a reply. waiting: those whose reply is in no model, by id.
    job_of: returns the one that a client works on, if any.
    present: returns the clients that have joined and not left.
    online, common_cohort: return what the server's properties of these names have.
    combined: for each cycle to close, the ids of its replies, and its call; None for `combine`.
    wakes: stamps.
    """

    working: Callable[[], list[Job]] = field(compare=False)
    job_of: Callable[[int], Job | None] = field(compare=False)
    present: Callable[[], tuple[int, ...]] = field(compare=False)
    online: Callable[[], tuple[int, ...]] = field(compare=False)
    common_cohort: Callable[[], tuple[int, ...] | None] = field(compare=False)
    waiting: dict[int, Job]
    arrived: tuple[Job, ...]
    held: set[int]
    combined: list[tuple[list[int], Call | None]] = field(default_factory=list)
    cancelled: dict[int, Job] = field(default_factory=dict)
    wakes: list[int] = field(default_factory=list)


@dataclass
class SendContext:
    """Of one call. cohort: None in `schedule`. agenda: None in `send`."""

    algorithm: object
    notes: dict[Any, Any]
    goal: int
    joules: Callable[[int], float | None]
    cohort: tuple[int, ...] | None = None
    agenda: Agenda | None = None

    def scratch_copy(self) -> Self:
        """Return a copy for a call that is repeated, and whose decisions don't count."""
        told = self.agenda
        agenda = told and replace(
            told, waiting=dict(told.waiting), held={*told.held}, combined=[], cancelled={}, wakes=[]
        )
        return replace(self, notes=deepcopy(self.notes), agenda=agenda)


class DecidingServer(Server):
    """The server in `send` and `schedule`. It has all that `Server` has, to read."""

    _desk: SendContext

    @property
    def notes(self) -> dict[Any, Any]:
        """Numbers, strings and jobs, also in lists and dicts, that both functions may change."""
        return self._desk.notes

    @notes.setter
    def notes(self, notes: dict[Any, Any]) -> None:
        values = dict(notes)
        self._desk.notes.clear()
        self._desk.notes.update(values)

    @property
    def goal(self) -> int:
        """The condition's `buffer_size` or `clients_per_round`."""
        if trial := current_trial():
            trial.reads_goal = True
        return self._desk.goal

    @property
    def cohort(self) -> tuple[int, ...]:
        """In `send`, the clients that were selected together with this one, in their order."""
        if self._desk.cohort is None:
            raise AttributeError("`server.cohort` exists only in `send`; use `server.working`")
        return self._desk.cohort

    def joules(self, client: int) -> float | None:
        """Return what a client has spent until the last model, and on jobs that have ended since.

        None without watts.
        """
        return self._desk.joules(self.checked_client(client))

    @property
    def working(self) -> tuple[Job, ...]:
        """The jobs whose replies haven't arrived, the oldest first."""
        agenda = self._agenda_for("working")
        return tuple(job for job in agenda.working() if job.client not in agenda.cancelled)

    @property
    def waiting(self) -> tuple[Job, ...]:
        """The jobs whose replies have arrived and aren't combined, in the order of arrival."""
        return tuple(self._agenda_for("waiting").waiting.values())

    @property
    def arrived(self) -> tuple[Job, ...]:
        """Those that have arrived since the last call: one job, or none."""
        return self._agenda_for("arrived").arrived

    @property
    def held(self) -> set[int]:
        """The clients that get no new message. Change this set, or assign another."""
        return self._agenda_for("held").held

    @held.setter
    def held(self, clients: Iterable[int]) -> None:
        self._agenda_for("held").held = {*map(self.checked_client, clients)}

    @property
    def present(self) -> tuple[int, ...]:
        """The clients that have joined and not left, in order. Some of them may be offline.

        One that lacks the memory for its work, or will never be online again, has left. Once
        `schedule` has read this, it is also called whenever a client leaves.
        """
        return self._agenda_for("present").present()

    @property
    def online(self) -> tuple[int, ...]:
        """Those of `present` that the server believes to be online, also if they are busy or held.

        With `awareness: none` it knows nothing of traces. To look again later, call `wake`. Or
        don't hold an offline client: `schedule` is called when it is back, before it gets a job.
        """
        return self._agenda_in_round("online").online()

    @property
    def common_cohort(self) -> tuple[int, ...] | None:
        """With `same_clients`, the clients of `online` that FedAvg would draw in this round.

        None without that setting.
        """
        return self._agenda_in_round("common_cohort").common_cohort()

    def combine(self, jobs: Iterable[Job]) -> None:
        """Make a new model: the algorithm's `combine` gets the replies of these waiting jobs."""
        if not (ids := self._take("combine", jobs)):
            raise ValueError("`server.combine` got no job; call it only if some reply is waiting")
        self._agenda_for("combine").combined.append((ids, None))

    def call(
        self,
        method: Callable[..., None],
        jobs: Iterable[Job],
        *arguments: Any,
        is_round: bool = False,
        waits: bool = False,
    ) -> None:
        """Let another method of the scheduler run as `combine` does, once `schedule` has returned.

        Calls run in the order in which they were made, also among those of `server.combine`.

        method: such as `self.average`. It gets `server`, the replies of `jobs`, and `arguments`.
        jobs: waiting ones, or none.
        arguments: numbers, strings and None, also in lists and tuples.
        is_round: whether it makes a new model. If not, it may change only `server.state`, and
            limits, evaluations and `server_opt` don't see it. Then the run can't have `changes`,
            `stop.cycles`, `staleness: exact` or `staleness_unit: cycle`. Selectors and `sizes`
            that count cycles do count it.
        waits: whether the clients of `jobs` go on paying for waiting as long as they are held.
        """
        agenda, name = self._agenda_for("call"), getattr(method, "__name__", "")
        if not callable(method) or getattr(self._desk.algorithm, name, None) != method:
            raise ValueError(
                f"`server.call` got {method!r}; give a method of the scheduler, as `self.average`"
            )
        call = Call(name, _as_argument(arguments), bool(is_round), bool(waits))
        agenda.combined.append((self._take("call", jobs), call))

    def cancel(self, client: int) -> None:
        """Stop the work of a client. It sends no reply, and is free at once."""
        agenda, number = self._agenda_for("cancel"), self.checked_client(client)
        job = agenda.job_of(number)
        if job is None or number in agenda.cancelled:
            raise ValueError(f"`server.cancel` got client {number}, which isn't working")
        agenda.cancelled[number] = job

    def wake(self, at_s: float) -> None:
        """Call `schedule` at this simulated time too, after the replies that arrive at that moment.

        Asking for the same time again changes nothing.
        """
        agenda, at_s = self._agenda_for("wake"), float(at_s)
        if not (isfinite(at_s) and self.time_s < at_s <= LATEST_S):
            raise ValueError(
                f"`server.wake` got the time {at_s:g} s at {self.time_s:g} s; give a later one, up"
                f" to {LATEST_S:g}, such as `server.time_s + 5`"
            )
        stamp = seconds(at_s)
        agenda.wakes.append(stamp + (in_seconds(stamp) < at_s))  # then `time_s >= at_s` holds

    # ---- called by flame

    def sit_at(self, desk: SendContext) -> None:
        """Begin a call of `send` or `schedule`."""
        self._desk = desk

    def _take(self, name: str, jobs: Iterable[Job]) -> list[int]:
        """Remove jobs from those that wait. Returns their ids."""
        agenda, ids = self._agenda_for(name), list[int]()
        for job in jobs:
            if not isinstance(job, Job) or agenda.waiting.pop(job.id, None) is None:
                raise ValueError(f"`server.{name}` got {job!r}, which isn't in `server.waiting`")
            ids.append(job.id)
        return ids

    def _agenda_in_round(self, name: str) -> Agenda:
        agenda = self._agenda_for(name)
        if any(call is None or call.is_round for _, call in agenda.combined):
            raise ConfigError(
                f"`server.{name}` is read after `server.combine`, but others may be online next",
                "return, and choose in the next call of `schedule`, which follows the new model",
            )
        return agenda

    def _agenda_for(self, name: str) -> Agenda:
        if self._desk.agenda is None:
            raise AttributeError(
                f"`server.{name}` exists only in `schedule` of a `flame.Scheduler`, which can leave"
                " what `send` needs in `server.notes`"
            )
        return self._desk.agenda


def _as_argument(value: Any) -> Any:
    """Return a copy that a journal can hold, and that later changes of the notes don't reach."""
    if isinstance(value, np.generic):
        value = value.item()
    if type(value) in (list, tuple):
        return type(value)(map(_as_argument, value))
    if type(value) not in (bool, int, float, str, type(None)):
        raise ValueError(
            f"`server.call` got a `{type(value).__name__}` as an argument; give numbers, strings"
            " and None, also in lists and tuples, and keep tensors in `server.state`"
        )
    return value


def check_notes(notes: dict[Any, Any]) -> None:
    """Raise ConfigError unless a checkpoint gives the notes back exactly."""
    remedy = "keep numbers, strings and jobs, also in lists and dicts"
    try:
        pickle.dumps(notes)
        odd = [type(value) for value in _leaves(notes) if not isinstance(value, PLAIN)]
    except Exception as error:
        raise ConfigError(f"`server.notes` can't be saved: {error}", remedy) from None
    if odd:  # a set may come back in another order
        raise ConfigError(f"`server.notes` has a `{odd[0].__name__}`", remedy)


def _leaves(value: Any) -> list[Any]:
    if not isinstance(value, dict | list | tuple):
        return [value]
    parts = [*value, *value.values()] if isinstance(value, dict) else value
    return [leaf for part in parts for leaf in _leaves(part)]
