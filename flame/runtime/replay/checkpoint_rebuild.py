"""Makes a new checkpoint for a run whose own can't be loaded.

This is a replay that also writes. It computes whatever isn't stored or is damaged, and must arrive
at the recorded digests. The new files are written beside the run's, and replace them only then. So
a rebuild that fails or is interrupted leaves the run as it was.
It needs up to twice the run's disk space.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice, takewhile
from pathlib import Path
from shutil import rmtree

import orjson

from flame.config.condition import Condition
from flame.config.wording.terms import cycle_word
from flame.config.world import World
from flame.core.effects import CancelTimer, Compute, Send, SetTimer
from flame.core.events import ComputeDone, Event, PeerDown, Received, TimerFired, TimerKey
from flame.core.messages import SERVER, Assign, Cancel, Update
from flame.core.time import seconds
from flame.errors import ConfigError, TelemetryError
from flame.fleet.message_costs import FormCounter
from flame.real.client_state_store import Memories
from flame.real.driver import Pending
from flame.real.server_side import ServerSnapshot
from flame.real.transport.session import Dispatches
from flame.roles.inbox import UPDATE
from flame.roles.server import ServerRole
from flame.runtime.compute.executors import Inline
from flame.runtime.compute.learner import Learner
from flame.runtime.latency import latency_of
from flame.runtime.replay.journal_steps import Stepped, difference, feed
from flame.runtime.replay.real_runs import JOURNAL, Workers
from flame.runtime.replay.recorded_results import Recorded, RecordedResults, read_event
from flame.runtime.replay.simulated_runs import DONE, FromJournal, as_recorded
from flame.runtime.run_assembly import Roles
from flame.runtime.simulation import SimulationState
from flame.runtime.storage.checkpoint import NAME, Checkpoint, NoCheckpoint
from flame.runtime.storage.journal import read
from flame.runtime.storage.memory_spill import Spill
from flame.runtime.storage.run_files import FilePositions, RunFiles, open_books
from flame.store.replay_outcomes import CorruptFile, Divergence, same_in_equal_cycles
from flame.store.rundir import RunDir
from flame.system.durable_files import move
from flame.system.flame_source import code_digest
from flame.system.long_loops import track
from flame.tasks.task import Facts
from flame.telemetry.checksums import forget_checksums
from flame.telemetry.columns import level
from flame.telemetry.reader import COMPACTED, parts_of
from flame.telemetry.records import LEVELS, AggRound, Level, Record, TrainerRound
from flame.telemetry.writer import Line, Sink, TelemetryPlace

SCRATCH = "rebuilding"


@dataclass(slots=True)
class Rebuild:
    """One rebuild.

    results: of the run that is gone through, with `repairs`.
    into: the run that gets the new files: the same one, or one that extends it.
    counter: for the messages that an extension sends after the last recorded cycle.
    before_last_commit: where a real run is to go on, if it will be extended.
    """

    results: RecordedResults
    into: Path
    world: World
    facts: Facts
    stop_asked: Callable[[], str | None]
    counter: FormCounter | None = None
    before_last_commit: bool = False

    def run(self) -> str:
        """Write the files and the checkpoint. Returns a sentence on how they were made.

        Raises NoCheckpoint if the run can't be repeated, ConfigError if it was stopped.
        """
        try:
            checkpoint = self._simulated() if self.world.kind == "sim" else self._real()
            checkpoint.write(self._scratch)
            self._move_in()
        except (Divergence, CorruptFile, TelemetryError) as error:
            self._check_stop()  # Ctrl-C also ends the processes that compute
            raise NoCheckpoint(str(error)) from None
        finally:
            rmtree(self._scratch, ignore_errors=True)
        computed = self.results.computed.total()
        how = f"by computing {computed} results again" if computed else "from the journal"
        at = checkpoint.state.server.cycle.progress
        cycles, word = at.cycle, cycle_word(self.results.condition, [at.cycle == at.model_version])
        return f"the state was rebuilt {how}; {cycles} {word}s have the recorded digests"

    # ---- a simulation

    def _simulated(self) -> Checkpoint:
        """Simulate up to the last recorded cycle."""
        recorded = sum(1 for _ in _records(self.results.run, "agg_round"))
        # If the run ended with its last cycle, there is no state to go on from behind that one.
        for cycles in range(recorded, -1, -1):
            if (checkpoint := self._simulate(cycles)) is not None:
                return checkpoint
        raise NoCheckpoint("it ends as soon as it starts")

    def _simulate(self, cycles: int) -> Checkpoint | None:
        run, roles = self.results.run, Roles.new(self.results.condition, self.world, self.facts)
        if self.counter is not None:
            roles.server.count_with(self.counter)

        def between_steps(version: int, state: Callable[[], SimulationState]) -> bool:
            self._check_stop()
            if roles.server.cycle.progress.cycle >= cycles:
                raise _Reached
            return False

        options = {
            "keep": between_steps,
            "latency": latency_of(self.world),
            "spill": Spill(self.into),
            "wire_roundtrip": self.world.wire == "roundtrip",
        }
        with (
            closing(results_in_journal(run)) as recorded,  # Windows can't replace an open file
            closing(self._open_books("sim")) as run_files,
            closing(_CheckedSink(run, run_files.sink, cycles)) as sink,
        ):
            executor = FromJournal(self.results, partial(_next_result, recorded))
            simulation = roles.simulation(run.path, executor, run_files.journal, sink, **options)
            try:
                outcome = simulation.run()
            except _Reached:
                state = replace(simulation.state(), elapsed_s=sink.wall_s)
                return Checkpoint(code_digest(), run_files.place(), state)
        if roles.server.cycle.progress.cycle < cycles:
            raise NoCheckpoint(f"it now ends earlier: {outcome.reason}")
        return None

    # ---- a real run

    def _real(self) -> Checkpoint:
        """Replay the server's journal. Workers have no state but the memory of clients."""
        results = self.results
        if not (results.run.path / JOURNAL).is_file():
            raise NoCheckpoint("a real run needs its journal for that")
        # Version 0.1 had another digest of data and model, so only computing again checks them.
        is_unchecked = results.run.is_of_first_release
        if not is_unchecked and not results.blobs.lacks_some_of(SERVER):
            from_blobs = partial(read_event, get=results.blobs.get)
            with suppress(CorruptFile):
                return self._replay(lambda new, steps: feed({SERVER: new}, steps, from_blobs))
        return self._replay(Workers(results, self.facts, computes_all=is_unchecked).answer)

    def _replay(
        self, replay: Callable[[ServerRole, Iterable[Recorded]], Iterator[Stepped]]
    ) -> Checkpoint:
        journal = self.results.run.path / JOURNAL
        count, until = usable_steps(
            journal, self.world.level, before_last_commit=self.before_last_commit
        )
        place, now, closed = telemetry_place(journal, until)
        server = ServerRole(self.results.condition, self.facts, self.world.level)
        waiting = Waiting(server)
        recorded = track(islice(read(journal)[1], count), "rebuilding steps", count)
        with closing(self._open_books(SERVER, [SERVER])) as run_files:
            for step in replay(server, recorded):
                self._check_stop()
                run_files.journal.append(
                    step.node, step.now, step.event, step.released, step.effects
                )
                waiting.follow(step)
                now = max(now, step.now)
            end = run_files.journal.place()
        rmtree(self._scratch / "telemetry")  # the run's own has what was measured
        return Checkpoint(code_digest(), FilePositions(end, place), waiting.snapshot(now, closed))

    # ---- both

    @property
    def _scratch(self) -> Path:
        """The directory in which the new files are written."""
        return self.into / SCRATCH

    def _open_books(self, process: str, nodes: list[str] | None = None) -> RunFiles:
        """Start the new files, or start them again."""
        rmtree(self._scratch, ignore_errors=True)
        self.results.computed.clear()
        condition = self.results.condition
        name = self.into.resolve().name
        return open_books(
            self._scratch, process, "1", condition, self.world, self.facts, nodes, run_name=name
        )

    def _check_stop(self) -> None:
        """Raise ConfigError if the user wants to stop."""
        if (why := self.stop_asked()) is not None:
            raise ConfigError(
                f"`{self.results.run.label}` was stopped while its state was rebuilt ({why})",
                "the run is unchanged; resume it again",
            )

    def _move_in(self) -> None:
        """Replace the files. The checkpoint comes last: without it, a resume rebuilds again."""
        run, scratch = self.into, self._scratch
        forget_checksums(run)
        (run / NAME).unlink(missing_ok=True)
        rmtree(run / "telemetry" / COMPACTED, ignore_errors=True)
        for file in sorted(scratch.glob("*/*")):
            target = run / file.relative_to(scratch)
            target.parent.mkdir(exist_ok=True)
            move(file, target)
            if target.suffix == ".blocks":  # simulations once wrote lines
                target.with_suffix(".jsonl").unlink(missing_ok=True)
        move(scratch / NAME, run / NAME)


class _Reached(Exception):
    """The simulation is between two steps, behind the wanted cycle."""


class _CheckedSink:
    """Compares each cycle with the recorded one, and keeps the times that the run measured.

    Other records may differ, since the new run may stop later.
    """

    def __init__(self, run: RunDir, sink: Sink, cycles: int) -> None:
        self._sink, self.wall_s = sink, 0.0
        self._compared = same_in_equal_cycles(run)
        self._cycles = track(_records(run, "agg_round"), "rebuilding models", cycles)
        self._answers = _records(run, "trainer_round")

    def takes(self, level: Level) -> bool:
        return self._sink.takes(level)

    def write(self, node: str, t_ns: int, stamp_ns: int | None, record: Record) -> None:
        if isinstance(record, AggRound) and (recorded := next(self._cycles, None)):
            then = {name: recorded[name] for name in self._compared}
            if (now := as_recorded(record, then)) != then:
                raise NoCheckpoint(difference(now, then, f"cycle {record.at.cycle}"))
            self.wall_s = recorded["wall_s"]
            record = replace(record, wall_s=self.wall_s, server_log=recorded.get("server_log"))
        elif isinstance(record, TrainerRound):
            recorded = next(self._answers, None)
            if recorded is not None and recorded["id"] == record.id:
                record = replace(record, phases=recorded["phases"])
        self._sink.write(node, t_ns, stamp_ns, record)

    def close(self) -> None:
        self._cycles.close()  # ends the progress bar
        self._answers.close()


def _records(run: RunDir, kind: str) -> Generator[Recorded]:
    """Yield a simulation's records of one kind, as far as they were written."""
    for file in sorted(run.path.glob("telemetry/sim-1.*"))[:1]:
        for part in parts_of(file):
            yield from (line["record"] for line in part.lines([kind]))


def results_in_journal(run: RunDir) -> Generator[Recorded]:
    """Yield the steps with a simulation's results, up to a stop or a failure."""
    journal = run.path / "journal" / "sim-1.jsonl"
    if journal.is_file() and journal.stat().st_size:
        header, steps = read(journal)
        if not header["every_step"]:  # those of version 0.1 came in another order
            yield from takewhile(lambda step: step["event"]["kind"] == DONE, steps)


def _next_result(recorded: Iterator[Recorded], node: str) -> Recorded | None:
    step = next(recorded, None)
    if step is not None and step["node"] != node:
        raise NoCheckpoint(f"step {step['seq']} is now one of {node}, not of {step['node']}")
    return step


def repair_memories(run: Path, condition: Condition, learner: Learner) -> int:
    """Compute the memory of a real run's clients again, where its files are damaged. Earlier
    releases didn't wait for these files to reach the disk, and some disks don't either.

    Returns the number of such files. Raises NoCheckpoint if the work can't be repeated.
    """
    memories = Memories(run)
    damaged = memories.damaged()
    if not damaged:
        return 0

    def keep(node: str, done: ComputeDone) -> None:
        if (node, done.job) in damaged:
            memories.keep(node, done)

    results = RecordedResults(RunDir(run), condition, Inline(learner), repairs=True)
    workers = Workers(results, learner.facts, computes_all=True, keep=keep)
    server = ServerRole(condition, learner.facts, results.run.world.level)
    try:
        for _ in workers.answer(server, read(run / JOURNAL)[1]):
            pass
    except (OSError, CorruptFile, Divergence) as error:
        raise NoCheckpoint(
            f"the memory of {damaged[0][0]} is damaged, and can't be computed again: {error}"
        ) from None
    for job in memories.damaged():  # their updates never arrived
        memories.forget(*job)
    return len(damaged)


# ---- Where a real run goes on after a rebuild, and what its server's process was waiting for.
#
# The server has deleted the clients' memories from before its last checkpoint, so that point
# must not be earlier.


OF_A_STEP = ("comm", "lateness")
"""Records that the driver adds to those of a step."""


def usable_steps(
    journal: Path, written: Level, *, before_last_commit: bool = False
) -> tuple[int, float]:
    """Return the number of steps to keep, and the time of the first other one.

    They end before a stop, before a step whose records weren't all written, and before clients
    were lost after the last commit. Such a loss was a part of the run's end.

    before_last_commit: end there instead, where a longer run still went the same way.
    """
    levels = LEVELS[: LEVELS.index(written) + 1]
    lines = (line for line, _ in _telemetry(journal))
    count, end, last_commit = 0, None, None
    for step in read(journal)[1]:
        effects = step["effects"] or []
        records = [each["record"] for each in effects if each["kind"] == "emit"]
        is_written = all(
            any(line["record"]["kind"] == kind and line["t_ns"] >= step["now"] for line in lines)
            for kind in (each["kind"] for each in records)
            if level(kind) in levels
        )
        is_last = step["effects"] is None or any(each["kind"] == "stop" for each in effects)
        if is_last or not is_written:
            end = end or (count, step["now"])
            break
        if any(each.get("committed") for each in records):
            end, last_commit = None, (count, step["now"])
        elif step["event"]["kind"] == "peer_down":
            end = end or (count, step["now"])
        count += 1
    if not count:
        raise NoCheckpoint("it ended before all clients were there")
    if before_last_commit and last_commit:
        return last_commit
    return end or (count, float("inf"))


def _telemetry(journal: Path) -> Iterator[tuple[Line, int]]:
    """Yield the server's complete lines, each with its length."""
    path = journal.parents[1] / "telemetry" / journal.name
    try:
        with path.open("rb") as file:
            yield from ((orjson.loads(text), len(text)) for text in file if text.endswith(b"\n"))
    except (OSError, ValueError) as error:
        raise NoCheckpoint(f"`{path}` can't be read: {error}") from None


def telemetry_place(journal: Path, until: float) -> tuple[TelemetryPlace, int, int]:
    """Return the place behind the steps before `until`, its time, and that of the last close."""
    size = now = closed = 0
    seq: dict[str, int] = {}
    place = TelemetryPlace(0, {})
    for line, length in _telemetry(journal):
        kind = line["record"]["kind"]
        if line["t_ns"] >= until or kind == "run_end":
            break
        size, seq[line["node"]] = size + length, line["seq"]
        if kind in OF_A_STEP or "at" in line["record"] or kind in ("run_meta", "peer"):
            place, now = TelemetryPlace(size, dict(seq)), max(now, line["t_ns"])
        if kind == "agg_round":
            closed = line["t_ns"]
    return place, now, closed


class Waiting:
    """The open assignments, timers and computations of the server's process."""

    def __init__(self, server: ServerRole) -> None:
        resend = seconds(server.condition.limits.resend_s)
        self._server = server
        self._dispatches = Dispatches(resend, server.model.downloads.weights)
        self._arrived: dict[int, tuple[int, int]] = {}
        self._timers: dict[TimerKey, int] = {}
        self._jobs: dict[int, Compute] = {}

    def follow(self, step: Stepped) -> None:
        self._on_event(step.event, step.now)
        for _, rank, _, number in step.released:
            if rank == UPDATE:
                del self._arrived[number]
        for effect in step.effects or ():
            match effect:
                case Send(to=node, msg=Assign() as assign):
                    self._dispatches.send(node, assign, step.now)
                case Send(to=node, msg=Cancel() as cancel):
                    self._dispatches.cancel(node, cancel.id)
                    self._arrived.pop(cancel.id, None)
                case SetTimer(key=key, at=at):
                    self._timers[key] = at
                case CancelTimer(key=key):
                    self._timers.pop(key, None)
                case Compute(job=job):
                    self._jobs[job] = effect

    def _on_event(self, event: Event, now: int) -> None:
        match event:
            case Received(src=node, msg=Update() as update):
                self._dispatches.close(node, update.id, now)
                self._arrived[update.id] = (now, update.stamp)
            case PeerDown(node=node):
                self._dispatches.void(node)
            case TimerFired(key=key):
                del self._timers[key]
            case ComputeDone(job=job):
                del self._jobs[job]

    def snapshot(self, now: int, closed: int) -> ServerSnapshot:
        pending = Pending(
            now,
            [(SERVER, key, at) for key, at in self._timers.items()],
            [(SERVER, job, each.request, each.not_before) for job, each in self._jobs.items()],
        )
        return ServerSnapshot(
            self._server, self._dispatches, self._arrived, pending, closed, now - closed
        )
