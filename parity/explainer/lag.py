"""Accounts for the time by which a real run was behind its model.

The records say how long the server, each client and each message really took, and the operating
system how long each process waited for a processor. With these durations the run's timeline is
computed again, once for each question: how late would its updates have counted without that
waiting, and with only one of the three costs? Costs can't simply be summed, since a delay does no
harm where the modelled devices leave time for it, and piles up where they don't.

A job that queues behind others of its worker waits for a processor too. The longest few durations
of each cost are counted apart: no setting models a warm-up, or one stall of the disk.

A cost is unmodelled if more updates than chance explains would still be over 0.25 s late. The
account needs Linux, the telemetry level `full` and a run without faults; otherwise a late run is
TOO_SLOW. On a very busy machine, a small cost can pass for waiting.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Literal, NamedTuple

import numpy as np
import polars as pl
from numpy.typing import NDArray

from flame.core.messages import SERVER
from parity.derived.durations import with_phases
from parity.derived.lateness import disturbances
from parity.measures.statistics import ALPHA, quantile_share
from parity.run_pair import Pair, Run
from parity.rungs.lags import LATENESS_TOL_S, SHARE

Cost = Literal["server", "clients", "transport"]
COSTS: tuple[Cost, ...] = ("server", "clients", "transport")
NEEDS = ("real:lateness.late_s", "real:dispatch.due_ns", "real:trainer_round.phases")
Seconds = NDArray[np.float64]


@dataclass(frozen=True, slots=True)
class Lag:
    """Where the time went.

    worst_s: the most by which an update counted later than modelled.
    parts_s: adds up to that. Its keys are the costs, `once` and `processor`.
    knows_processor: whether the waiting for a processor was measured. If not, the costs include it.
    unmodelled: the largest cost, if the costs alone make the run late.
    each_s: what it takes on average, for a commit of the server or else for an update.
    is_beside_loop: whether the server's time mostly went into evaluations or an algorithm's code.
    """

    worst_s: float
    parts_s: dict[str, float]
    knows_processor: bool
    unmodelled: Cost | None
    each_s: float
    is_beside_loop: bool


class Moment(NamedTuple):
    """A record of the server. Times are in seconds since the start.

    modelled: the time before which it couldn't have been written.
    sent, released: the assignment that it is about, if any.
    """

    wall: float
    modelled: float
    sent: int | None
    released: int | None


@dataclass(frozen=True, slots=True)
class Durations:
    """What things took, in seconds.

    server: by moment. All others are by job.
    setback: how much later a job was held until, as its message left later than the time in it.
    overhold: how much longer still the client held its result.
    """

    server: Seconds
    setback: Seconds
    compute: Seconds
    overhold: Seconds
    transport: Seconds

    def scaled(
        self, server: float, compute: float, overhold: float, transport: float
    ) -> "Durations":
        return Durations(
            self.server * server,
            self.setback * server,
            self.compute * compute,
            self.overhold * overhold,
            self.transport * transport,
        )

    def recurring(self, workers: int, in_flight: int) -> "Durations":
        """Cut the longest ones: one stall delays a job of each worker, or all messages."""
        return Durations(
            _capped(self.server, 1),
            _capped(self.setback, in_flight),
            _capped(self.compute, workers),
            _capped(self.overhold, in_flight),
            _capped(self.transport, in_flight),
        )

    def only(self, costs: Collection[Cost]) -> "Durations":
        server, clients, transport = (cost in costs for cost in COSTS)
        return self.scaled(server, clients, clients, transport)


def _capped(values: Seconds, most: int) -> Seconds:
    """Lower the `most` largest values, but at most half of all, to the next one."""
    return values.clip(max=float(np.sort(values)[-1 - min(most, values.size // 2)]))


class ServerTimeline:
    """The moments of a real run's server, and the jobs that it has released."""

    def __init__(self, run: Run) -> None:
        self._jobs = _jobs(run)
        self._rows: Mapping[int | None, int] = {
            job: row for row, job in enumerate(self._jobs["id"])
        }
        self._moments = [Moment(*row) for row in _moments(run).iter_rows()]
        self.wall = np.array([each.wall for each in self._moments if each.released in self._rows])

    def measured(self) -> Durations:
        """Return the durations as they were."""
        arrived = self._jobs["arrived"].to_list()
        server, step_before = list[float](), np.zeros(self._jobs.height)
        last, in_step = Moment(0.0, 0.0, None, None), 0.0
        for moment in self._moments:
            row = self._rows.get(moment.released)
            ready = moment.modelled if row is None else arrived[row]
            server.append(max(0.0, moment.wall - max(last.wall, ready)))
            # The records of a step begin with those of its releases.
            begins_step = ready > last.wall or (row is not None and last.released is None)
            in_step = server[-1] + (0.0 if begins_step else in_step)
            if moment.sent in self._rows:
                step_before[self._rows[moment.sent]] = in_step
            last = moment
        due, computed, answered, compute, transport = (
            self._jobs[name].to_numpy()
            for name in ("due", "computed", "answered", "compute", "transport")
        )
        setback = np.clip(answered - due, 0.0, step_before)
        overhold = np.maximum(0.0, answered - np.maximum(due + setback, computed))
        return Durations(np.array(server), setback, compute, overhold, transport)

    def releases(self, took: Durations) -> Seconds:
        """Return when each update would have counted, had things taken so long."""
        return np.fromiter(self._releases(took), np.float64)

    def _releases(self, took: Durations) -> Iterator[float]:
        held_until = self._jobs["due"].to_numpy() + took.setback
        way_back = took.overhold + took.transport
        arrivals, now = np.zeros(self._jobs.height), 0.0
        for moment, work in zip(self._moments, took.server, strict=True):
            row = self._rows.get(moment.released)
            now = max(now, min(moment.modelled, moment.wall) if row is None else arrivals[row])
            now += work
            if row is not None:
                yield now
            elif (row := self._rows.get(moment.sent)) is not None:
                arrivals[row] = max(now + took.compute[row], held_until[row]) + way_back[row]


def _jobs(run: Run) -> pl.DataFrame:
    """Return the released updates, with times on the server's clock and durations."""
    sent = run.frame("dispatch", "id", "due_ns", "_t_ns").select(
        "id", due=pl.col("due_ns") / 1e9, sent=pl.col("_t_ns") / 1e9
    )
    phases = with_phases(run, "id").select(
        "id", "queue", "hold", compute=pl.sum_horizontal("to_device", "compute", "to_host")
    )
    jobs = run.frame("lateness", "id", "late_s").join(sent, on="id").join(phases, on="id")
    computed = pl.col("sent") + pl.col("queue") + pl.col("compute")
    answered, arrived = computed + pl.col("hold"), pl.col("due") + pl.col("late_s")
    return (
        jobs.drop_nulls()
        .unique("id", keep="last")
        .select(
            "id",
            "due",
            "compute",
            arrived=arrived,
            computed=computed,
            answered=answered,
            transport=(arrived - answered).clip(0),
        )
    )


def _moments(run: Run) -> pl.DataFrame:
    nobody, stamp = pl.lit(None, pl.Int64), pl.col("stamp_ns")
    kinds = {
        "lateness": (pl.col("_t_ns"), nobody, pl.col("id")),
        "dispatch": (stamp, pl.col("id"), nobody),
        "agg_round": (stamp + pl.col("server_ns").fill_null(0), nobody, nobody),
        "agg_eval": (stamp, nobody, nobody),
    }
    parts = [
        run.frame(kind).select(
            "_seq", wall=pl.col("_t_ns") / 1e9, modelled=at / 1e9, sent=sent, released=released
        )
        for kind, (at, sent, released) in kinds.items()
    ]
    return pl.concat(parts).sort("_seq").drop("_seq")


def lag_of(pair: Pair) -> Lag | None:
    """Account for the lag of the real run. None if it kept up, had faults, or recorded little."""
    if pair.why_untimed or pair.is_forecast or pair.is_held_up or pair.lacking(NEEDS):
        return None
    run, timeline = pair.real, ServerTimeline(pair.real)
    if not timeline.wall.size or run.derived(disturbances).height:
        return None
    measured = timeline.measured()
    on_time = timeline.releases(measured.only(()))
    worst = float((timeline.wall - on_time).max())
    if worst <= LATENESS_TOL_S:
        return None

    def largest(took: Durations) -> float:
        return min(worst, float((timeline.releases(took) - on_time).max()))

    net = _without_waiting(run, measured)
    own = net or measured
    steady = own.recurring(len(run.dir.world.names), pair.condition.concurrency)
    alone = {cost: largest(steady.only([cost])) for cost in COSTS}
    own_s, steady_s = largest(own), largest(steady)
    parts: dict[str, float] = {
        cost: steady_s * each / (sum(alone.values()) or 1.0) for cost, each in alone.items()
    }
    parts |= {"once": own_s - steady_s, "processor": worst - own_s}
    is_late = quantile_share(timeline.releases(steady) - on_time, LATENESS_TOL_S, SHARE)[1] <= ALPHA
    cost = max(COSTS, key=alone.__getitem__)
    return Lag(
        worst,
        parts,
        net is not None,
        cost if is_late and net is not None else None,
        _each(run, cost, own),
        _loop_seconds(run) < float(measured.server.sum()) / 2,
    )


def _without_waiting(run: Run, took: Durations) -> Durations | None:
    """Take the waiting for a processor out of the durations; None if it wasn't measured.

    All of a process's waiting is taken from its work, so a busy machine is never taken for a cost.
    The broker isn't measured, and is assumed to wait as much as the other processes.
    """
    used = run.frame("resource", "_node", "running_s", "ready_s")
    is_server = pl.col("_node") == SERVER
    server, workers = used.filter(is_server), used.filter(~is_server)
    if not server.height or not workers.height or used["ready_s"].null_count():
        return None
    ready_s = float(used["ready_s"].sum())
    waking = _share_left(float(used["running_s"].sum()) + ready_s, ready_s)
    return took.scaled(
        _share_left(float(took.server.sum()), float(server["ready_s"].sum())),
        _share_left(float(took.compute.sum()), float(workers["ready_s"].sum())),
        overhold=waking,
        transport=waking,
    )


def _share_left(whole: float, part: float) -> float:
    return 1 - part / whole if whole > part else 0.0


def _each(run: Run, cost: Cost, took: Durations) -> float:
    if cost == "server":
        return float(took.server.sum()) / max(1, int(run.rounds["committed"].sum()))
    return float((took.compute + took.overhold if cost == "clients" else took.transport).mean())


def _loop_seconds(run: Run) -> float:
    """Return how long the server's main loop worked."""
    return float(run.rounds["phases"].str.json_path_match("$.work").cast(pl.Float64).sum())
