"""Synthetic runs: a small model of the algorithm that writes plausible telemetry.

`write_pair` writes a real and a simulated run that agree in everything that must agree. Measured
values (arrivals, phases, wall time) differ, as in practice. `edits.py` then changes one thing in
one run.

This module uses nothing of `flame.roles` and `flame.runtime`. `test_conformance.py` checks that it
writes the same fields as the real simulator.
"""

from dataclasses import dataclass, field, replace
from functools import reduce
from hashlib import blake2b
from heapq import heappop, heappush
from math import log, sqrt
from operator import xor
from pathlib import Path
from typing import Any, Literal

import orjson

from flame.config import Condition, World
from flame.config.fingerprint import condition_fp, run_fp
from flame.core.job_phases import Span, with_pauses
from flame.core.progress import Progress
from flame.core.rng import derive
from flame.core.time import SECOND
from flame.fleet.availability import traces
from flame.fleet.work_durations import profiles
from flame.policies.select import SelectView
from flame.policies.select.random import uniform
from flame.store.rundir import RunDir, RunPair
from flame.system.flame_source import code_digest
from flame.telemetry.records import (
    Abandoned,
    Accepted,
    AggEval,
    AggRound,
    Comm,
    Contributor,
    Dispatch,
    Lateness,
    Level,
    Peer,
    Record,
    RunEnd,
    RunMeta,
    Score,
    Selection,
    StepTiming,
    TaskRecv,
    TaskSend,
    TrainerRound,
    Withheld,
)
from flame.telemetry.writer import Writer

LIBRARIES = {"python": "3.11.7", "torch": "2.13.0", "numpy": "2.4.6"}
TIMER, UPDATE = 4, 5
"""Ranks of what happens at one stamp."""
DELAYS = (1.0, 2.0, 1.5, 2.5)
SAMPLES = 64
"""Of each client."""
ALWAYS_EXPLORING = {"type": "oort", "epsilon": 1, "epsilon_decay": 1}
"""The synthetic choice is random, as Oort's is when it never exploits."""


def condition(**changes: Any) -> Condition:
    """Return a condition in which all four clients contribute to each cycle.

    Bins take two or three iterations, and the cap forces some commits.
    """
    plain: dict[str, Any] = {
        "baseline": "fwdllm",
        "clients": 4,
        "buffer_size": 4,
        "concurrency": 4,
        "delays": {"values": DELAYS},
        "commit": [{"type": "variance", "threshold": 0.2}, {"type": "cap", "max": 3}],
        "stop": {"cycles": 12},
        "payload": {"down": "once_per_version"},
    }
    return Condition.model_validate(plain | changes)


def asynchronous(**changes: Any) -> Condition:
    """Return a condition with C > K.

    Each cycle commits, and assignments are open when the run ends.
    """
    sizes = {"clients": 6, "buffer_size": 3, "concurrency": 5}
    return condition(
        **{"baseline": "async", "loop": "async", "commit": ["agg_goal"]} | sizes | changes
    )


def away(cycles: int = 40, **changes: Any) -> Condition:
    """Return a condition with absences: updates are withheld and slots are given up."""
    given = {"trace": "phone_3st_50", "time_scale": 600.0, "abandon_s": 1_800.0}
    return asynchronous(
        availability=given, awareness="notified", stop={"cycles": cycles}, **changes
    )


def guided(cycles: int = 12, **changes: Any) -> Condition:
    """Return a condition whose selector scores the clients."""
    return asynchronous(select=ALWAYS_EXPLORING, stop={"cycles": cycles}, **changes)


def arriving(condition: Condition) -> Condition:
    """Return the same condition in the fidelity tier."""
    return Condition.model_validate(
        condition.model_dump() | {"commit_order": "arrival", "pacing": "relative"}
    )


def fidelity(cycles: int = 12, **changes: Any) -> Condition:
    """Return the default condition in the fidelity tier."""
    return condition(commit_order="arrival", pacing="relative", stop={"cycles": cycles}, **changes)


@dataclass
class Assignment:
    """One assignment of the synthetic run."""

    id: int
    node: str
    stamp: int
    due: int
    at: Progress
    arrival: int


@dataclass
class Model:
    """A small model of the algorithm.

    noise: seed for the differences between runs in the fidelity tier; None for no differences.
    """

    condition: Condition
    world: Literal["real", "sim"]
    writer: "Books"
    delays: dict[str, int]
    noise: int | None = None
    at: Progress = field(default_factory=Progress)
    heap: list[tuple[int, int, str, int, Assignment | None]] = field(default_factory=list)
    """(stamp, rank, node, id, row): an update has its row, an abandon an id, a wake neither."""
    busy: set[str] = field(default_factory=set)
    owed: set[int] = field(default_factory=set)
    open: dict[int, Assignment] = field(default_factory=dict)
    passes: dict[str, int] = field(default_factory=dict)
    held: dict[str, int] = field(default_factory=dict)
    draws: dict[tuple[str, int], int] = field(default_factory=dict)
    taken: list[Assignment] = field(default_factory=list)
    last: dict[str, int] = field(default_factory=dict)
    selections: int = 0
    now: int = 0
    serial: int = 0
    pool: int = 0
    accepts: int = 0
    closed: bool = True

    def run(self) -> None:
        """Run from the first selection to the stop rule."""
        self.traces = traces(self.condition)
        self.refill()
        while self.at.cycle < (self.condition.stop.cycles or 0):
            at, _, _, key, row = heappop(self.heap)
            self.now = max(self.now, at)
            if row is not None:
                self.release(row)
            else:
                self.timer(key)
        end = RunEnd(self.at, "COMPLETED", f"{self.at.cycle} cycles", self.accepts, 0, 0)
        end.waits, end.reads_joules = [], False
        self.writer.agg(self.now, end)

    @property
    def exact(self) -> bool:
        return self.condition.tier == "exact"

    @property
    def threshold(self) -> float | None:
        rule = self.condition.commit[0]
        return rule.threshold if rule.type == "variance" else None

    def draw(self, *path: int | str) -> float:
        """Return a number in [0, 1).

        It is the same in both runs, unless they are noisy.
        """
        seed = self.condition.seed if self.noise is None else self.noise
        return derive(seed, "model", *path) / 2**64

    def refill(self) -> None:
        """Fill the free slots.

        A synchronous loop does so only after its cycle has closed.
        """
        idle = [node for node in self.condition.nodes if node not in self.busy]
        free = [
            node
            for node in idle
            if self.condition.awareness == "none" or self.traces[node].available(self.now)
        ]
        want = self.condition.concurrency - self.in_flight
        if want <= 0 or (self.condition.loop == "sync" and not self.closed):
            return
        if not free:
            backs = [
                back
                for node in idle
                if (back := self.traces[node].next_available(self.now)) is not None
            ]
            if backs and not any(node == "" for _, _, node, _, _ in self.heap):
                heappush(self.heap, (min(backs), TIMER, "", 0, None))
            return
        self.closed = False
        chosen = sorted(
            sorted(free, key=lambda node: self.draw("select", self.serial, node))[:want]
        )
        goal = self.condition.buffer_size
        concurrency = self.condition.concurrency
        policy = self.condition.select.type
        scores = [*map(self.score, chosen)] if policy == "oort" else None
        view = SelectView(range(len(free)), self.at, self.condition.seed, self.selections)
        self.selections += 1
        self.writer.agg(
            self.now,
            Selection(
                self.at,
                len(self.condition.nodes),
                len(free),
                chosen,
                self.in_flight,
                len(self.taken),
                concurrency,
                goal,
                policy,
                fingerprint(free),
                scores,
                places=uniform(view, want),
            ),
        )
        for node in chosen:
            self.dispatch(node)

    def score(self, node: str) -> Score:
        """Return a score that fits Oort's rule."""
        penalty = 1.0 if node < "t3" else 0.5
        if node not in self.last:
            return Score(node, "explore", penalty, None, None, penalty)
        uncertainty = sqrt(0.1 * log(self.at.cycle + 1) / (self.last[node] + 1))
        return Score(node, "fill", (1.0 + uncertainty) * penalty, 1.0, uncertainty, penalty)

    @property
    def in_flight(self) -> int:
        return len(self.busy) - len(self.owed)

    def dispatch(self, node: str) -> None:
        """Write one assignment: the records of the server and of the client."""
        self.serial += 1
        self.busy.add(node)
        delay = self.delays[node]
        done = self.now + delay
        due = self.traces[node].next_available(done)
        assert due is not None
        late = (
            round(self.draw("arrival", self.serial) * 0.1 * SECOND) if self.noise is not None else 0
        )
        row = Assignment(self.serial, node, self.now, due, self.at, due + late)
        payload = "none" if self.held.get(node) == self.at.model_version else "full"
        self.held[node] = self.at.model_version
        draw = self.draws[node, self.at.model_version] = (
            self.draws.get((node, self.at.model_version), -1) + 1
        )
        self.writer.agg(
            self.now,
            Comm(
                "down",
                payload,
                row.id,
                node,
                900 if payload == "full" else 180,
                int(payload == "full"),
                timed_bytes=720 if payload == "full" else 0,
            ),
        )
        times = row.stamp, row.due, delay, 0
        sent = Dispatch(self.at, row.id, node, *times, payload, draw, self.in_flight, work_ns=delay)
        sent.planned_passes = 2.0
        sent.spans = with_pauses([Span("computing", row.stamp, done)], row.stamp, due)
        self.writer.agg(self.now, sent)
        if due > done:
            self.writer.agg(self.now, Withheld(self.at, row.id, node, done, due))
        self.train(row, delay)
        self.open[row.id] = row
        heappush(self.heap, (row.due if self.exact else row.arrival, UPDATE, node, row.id, row))
        abandon = self.condition.availability.abandon_ns
        if abandon is not None:
            heappush(self.heap, (self.now + abandon, TIMER, node, row.id, None))

    def timer(self, id: int) -> None:
        """Handle a timer: a client that is back, or a slot to give up."""
        row = self.open.get(id)
        if row is not None:
            self.owed.add(id)
            self.writer.agg(
                self.now, Abandoned(self.at, id, row.node, self.now, self.now - row.stamp)
            )
        self.refill()

    def train(self, row: Assignment, delay: int) -> None:
        """Write the client's records of one job."""
        at, write = row.at, self.writer.client
        total = self.passes[row.node] = self.passes.get(row.node, 0) + 2
        measured = {
            "queue": 0.001,
            "to_device": 0.002,
            "compute": 0.02,
            "to_host": 0.001,
            "encode": 0.002,
        }
        phases = {
            "decode": 0.002,
            **measured,
            "hold": (row.due - row.stamp) / SECOND - sum(measured.values()),
        }
        write(
            row.node,
            row.stamp,
            TaskRecv(row.id, row.node, at.model_version, at.bin, at.iteration, row.stamp, row.due),
        )
        write(
            row.node,
            row.due,
            TrainerRound(
                row.id,
                row.node,
                at.model_version,
                at.bin,
                at.iteration,
                delay,
                False,
                2,
                1,
                total,
                1.0,
                8.0,
                0.5,
                8,
                phases,
                steps=1,
            ),
        )
        write(row.node, row.due, Comm("up", "update", row.id, row.node, 700, 1, timed_bytes=520))
        write(row.node, row.due, TaskSend(row.id, row.node, row.due))

    def release(self, row: Assignment) -> None:
        """Accept an update, and close the cycle if it is the K-th."""
        self.accepts += 1
        self.pool += 1
        del self.open[row.id]
        self.last[row.node] = self.at.cycle
        self.taken.append(row)
        stamp = row.due if self.exact else self.now
        staleness = self.at.model_version - row.at.model_version
        self.writer.agg(
            self.now,
            Accepted(
                self.at,
                row.id,
                row.node,
                True,
                "accepted",
                row.at.model_version,
                row.at.bin,
                row.at.iteration,
                staleness,
                1.0,
                (row.stamp, stamp),
                row.due,
                1.0,
                8.0,
                spot=1.0,
            ),
        )
        row.arrival = stamp
        if len(self.taken) == self.condition.buffer_size:
            self.close()
        if self.at.cycle < (self.condition.stop.cycles or 0):
            self.refill()
        if self.world == "real":
            self.writer.agg(
                self.now,
                Lateness(row.id, row.node, 0.001 + 0.004 * derive(7, "late", row.id) / 2**64, 0.0),
            )

    def close(self) -> None:
        """Close a cycle: continue the bin, or commit and evaluate."""
        cohort, self.taken, self.closed = self.taken, [], True
        version = self.at.model_version
        self.busy -= {row.node for row in cohort}
        self.owed -= {row.id for row in cohort}
        reason, variance = self.decide()
        commits = reason != "keep"
        has_norms = commits and self.condition.records_norms
        self.writer.close_cycle(
            self.now,
            AggRound(
                self.at,
                self.condition.buffer_size,
                self.condition.concurrency,
                [
                    Contributor(
                        row.node,
                        row.id,
                        row.stamp,
                        row.arrival,
                        version - row.at.model_version,
                        1.0,
                    )
                    for row in cohort
                ],
                self.now,
                variance,
                self.threshold,
                commits,
                reason,
                "constant",
                1.0 if commits else None,
                self.pool,
                self.in_flight,
                self.digest(cohort, commits),
                "state",
                self.accepts,
                0,
                sent="uploads",
                ready_ns=self.now,
                waits=[],
                unreported_passes=0,
                unreported_down_bytes=0,
                unreported_up_bytes=0,
                arrived_passes=2.0 * self.accepts,
                spot=(1.0, 0.0, -self.condition.server_opt.lr) if commits else None,
                memory="control" if self.condition.method.type == "scaffold" else None,
                step_norm=self.condition.server_opt.lr if has_norms else None,
                model_norm=1.0 if has_norms else None,
            ),
        )
        self.at = replace(self.at, cycle=self.at.cycle + 1, iteration=self.at.iteration + 1)
        if commits:
            self.pool = 0
            version = self.at.model_version + 1
            round, bin = divmod(version, self.condition.method.bins(SAMPLES))
            self.at = replace(self.at, round=round, bin=bin, iteration=0, model_version=version)
            score = (
                0.5
                + 0.4 * (1 - 0.9**self.at.model_version)
                + 0.02 * self.draw("score", self.at.model_version)
            )
            self.writer.agg(
                self.now,
                AggEval(
                    self.at, self.at.model_version, self.now, 1.2 - score, score, 64, {"mcc": score}
                ),
            )

    def decide(self) -> tuple[str, float | None]:
        """Return (reason, V). A bin takes two or three iterations, and the third is forced."""
        if self.threshold is None:
            return "goal", 0.3 + 0.1 * self.draw("variance", self.at.cycle)
        three = self.draw("iterations", self.at.model_version) < 0.4
        variance = (0.3 if self.at.iteration == 0 or three else 0.1) + 0.05 * self.draw(
            "variance", self.at.cycle
        )
        return (
            "natural" if variance <= 0.2 else "cap" if self.at.iteration == 2 else "keep"
        ), variance

    def digest(self, cohort: list[Assignment], commits: bool) -> str:
        """Return a digest that depends on the cohort, its order and all earlier cycles."""
        self.theta = getattr(self, "theta", "init")
        if commits:
            self.theta = blake2b(
                f"{self.theta}{[row.node for row in cohort]}{self.at.cycle}".encode(),
                digest_size=16,
            ).hexdigest()
        return self.theta


def fingerprint(nodes: list[str]) -> str:
    """Return the fingerprint of a set of clients, as the roster computes it."""
    marks = [
        int.from_bytes(blake2b(node.encode(), digest_size=8).digest(), "big") for node in nodes
    ]
    return f"{reduce(xor, marks, 0):016x}"


class Books:
    """The files of one synthetic run.

    A simulation has one process, a real run a server and a worker.
    """

    def __init__(self, path: Path, world: World, meta: RunMeta, delays: dict[str, int]) -> None:
        clock, level = ("virtual" if world.kind == "sim" else "wall"), world.level
        self.sim, self._closed = world.kind == "sim", 0.0
        self._server = self._open(path, "aggregator", clock, level)
        self._clients = self._server if self.sim else self._open(path, "w0", clock, level)
        hosts = (
            [(self._server, "aggregator", ["aggregator", *delays])]
            if self.sim
            else [
                (self._server, "aggregator", ["aggregator"]),
                (self._clients, next(iter(delays)), list(delays)),
            ]
        )
        for writer, node, hosted in hosts:
            writer.write(
                node,
                0,
                None,
                replace(meta, nodes=hosted, delays=[delays.get(each, 0) for each in hosted]),
            )
        if not self.sim:
            for node in delays:
                self.agg(0, Peer(node, True, "announced", False))

    def _open(self, path: Path, process: str, clock: str, level: Level) -> Writer:
        return Writer(path / "telemetry" / f"{process}-1.jsonl", path.name, "1", clock, level)

    def agg(self, now: int, record: Record) -> None:
        """Write a record of the server."""
        self._server.write("aggregator", self._clock(now), now, record)

    def client(self, node: str, now: int, record: Record) -> None:
        """Write a record of a client."""
        self._clients.write(node, self._clock(now), None, record)

    def close_cycle(self, now: int, record: AggRound) -> None:
        """Write the record of a closed cycle, with measured values."""
        if self.sim:
            record = replace(record, vclock_ns=now, wall_s=now / SECOND / 50)
        else:
            wall = self._clock(now) / SECOND
            work = min(0.01, wall - self._closed)
            phases = {"wait": wall - self._closed - work, "work": work}
            record = replace(record, wall_s=wall, lag_s=wall - now / SECOND, phases=phases)
            self._closed = wall
        self.agg(now, record)

    def _clock(self, now: int) -> int:
        return now if self.sim else now + 3_000_000

    def close(self) -> None:
        """Flush."""
        self._server.close()
        self._clients.close()


def write_run(
    folder: Path,
    condition: Condition,
    kind: Literal["real", "sim"],
    *,
    noise: int | None = None,
    level: Level = "full",
    time: str = "20260101T101500Z",
    run_set: str = "quick",
) -> RunDir:
    """Write the directory of one run into `folder`."""
    path = (
        folder
        / f"{time}_{run_set}_{condition.baseline}_n{condition.clients}_s{condition.seed}_{kind}"
    )
    path.mkdir(parents=True)
    world = World(kind=kind, level=level)
    fingerprint, shared = run_fp(condition), condition_fp(condition)
    stored = {
        "format": 2,
        "condition": condition.model_dump(mode="json"),
        "world": world.model_dump(mode="json"),
        "run": path.name,
        "run_fp": fingerprint,
        "condition_fp": shared,
        "code": code_digest(),
        "libraries": LIBRARIES,
    }
    (path / "condition.json").write_bytes(orjson.dumps(stored))
    meta = RunMeta(
        fingerprint,
        shared,
        condition.seed,
        kind,
        condition.tier,
        condition.commit_order,
        condition.pacing,
        "init0",
        "data0",
        code_digest(),
        LIBRARIES,
        "cpu",
        [],
        processor="any",
        kernels="baseline",
    )
    delays = {
        node: device.delay_ns
        for node, device in profiles(condition, dict.fromkeys(condition.nodes, SAMPLES)).items()
    }
    books = Books(path, world, meta, delays)
    model = Model(condition, kind, books, delays, noise)
    model.run()
    if kind == "sim":
        books.agg(model.now, StepTiming("loop", 0.5, {"tasks": model.accepts}, asleep_s=0.0))
    books.close()
    (path / "journal").mkdir()
    (path / "journal" / "aggregator-1.jsonl").write_bytes(b'{"header":{}}\n')
    virtual = model.now / SECOND
    wall = virtual / 50 if kind == "sim" else virtual + 0.01
    verdict = {
        "verdict": "COMPLETED",
        "reason": f"{model.at.cycle} cycles",
        "cycles": model.at.cycle,
        "commits": model.at.model_version,
        "accepts": model.accepts,
        "wall_s": wall,
        "virtual_s": virtual,
        "sim_rate": virtual / wall,
    }
    (path / "verdict.json").write_bytes(orjson.dumps(verdict))
    return RunDir(path)


def write_pair(
    folder: Path,
    condition: Condition,
    *,
    level: Level = "full",
    noise: tuple[int, int] | None = None,
    **kwargs: str,
) -> RunPair:
    """Write a real and a simulated run.

    noise: seeds for their differences in the fidelity tier.
    """
    real, sim = noise or (None, None)
    return RunPair(
        write_run(folder, condition, "real", noise=real, level=level, **kwargs),
        write_run(folder, condition, "sim", noise=sim, level=level, **kwargs),
    )
