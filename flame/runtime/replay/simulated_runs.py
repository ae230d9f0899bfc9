"""Repeats a simulation from its journal, which has only what came from outside.

State machines, heap and clock are those of any simulation. The results of computations and requests
to stop come from the journal, and each must be used at the step, node and time at which it was
recorded. Every record that the state machines emit must equal the one in the run's telemetry.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import orjson

from flame.config.latency import Law
from flame.core.computations import Request, Work
from flame.core.effects import Effect
from flame.core.events import ComputeDone, Event, StopAsked, TimerKey
from flame.core.messages import SERVER
from flame.core.state_machine import IllegalEvent, StateMachine
from flame.core.time import in_seconds
from flame.errors import TelemetryError
from flame.migrations.added_settings import without_added_fields
from flame.runtime.compute.executors import Finished, OnDemand, Ticket
from flame.runtime.latency import DrawnLatency, Latency
from flame.runtime.replay.journal_steps import NOW_LEGAL, Stepped, difference, open_journal
from flame.runtime.replay.recorded_results import EVENTS, Recorded, RecordedResults
from flame.runtime.run_assembly import Roles
from flame.runtime.storage.journal import NoJournal, add_requests, is_input
from flame.store.replay_outcomes import CorruptFile, Divergence
from flame.telemetry.record_diff import name_of
from flame.telemetry.records import LEVELS, AggEval, AggRound, Level, Record
from flame.telemetry.writer import Line

MEASURED = ("phases", "wall_s", "server_log")
"""Fields that differ from run to run."""
OF_LAUNCHER = ("run_meta", "step_timing", "resource")
"""Kinds of records that don't come from the simulation."""
DONE, FAILED, STOP = "compute_done", "compute_failed", "stop_asked"
"""Kinds of inputs."""


def simulated_steps(results: RecordedResults, path: Path) -> Iterator[Stepped]:
    """Simulate again, and yield every step. Raises Divergence at the first difference."""
    run = results.run
    header, facts, recorded = open_journal(results, path)
    latency = Latency()
    if header["latency"] is not None:  # its file may be gone
        latency = DrawnLatency(Law.model_validate(header["latency"]), run.world.draw)
    roles = Roles.new(results.condition, run.world, facts)
    journal = _Journal(recorded, roles.by_node())
    records = _Telemetry(run.telemetry.lines(), run.world.level, journal)
    executor = FromJournal(results, journal.result_of)
    simulation = roles.simulation(
        run.path,
        executor,
        journal,
        records,
        watcher=journal,
        latency=latency,
        wire_roundtrip=run.world.wire == "roundtrip",  # a decoded tensor may have another digest
    )
    end = run.verdict
    has_crashed = end is None or end.verdict == "CRASH" or end.accepts is None
    try:
        simulation.start()
        yield from journal.take()
        while simulation.advance():
            yield from journal.take()
        journal.finish()
        records.finish()
    except Divergence, CorruptFile, TelemetryError:
        raise
    except Exception as error:  # a user's policy may raise anything, as it did in the run
        yield from journal.take()
        # The files of a run that was killed or has failed may end early.
        if journal.unexpected if isinstance(error, IllegalEvent) else not has_crashed:
            raise Divergence(journal.node, journal.seq - 1, simulation.now, str(error)) from None


@dataclass(slots=True)
class FromJournal:
    """An executor that answers with the results of the run.

    result_of: returns the step with the next recorded result, which must be of this node; None to
        compute one instead.
    """

    results: RecordedResults
    result_of: Callable[[str], Recorded | None]

    def submit(self, task: Request) -> Ticket:
        return OnDemand(partial(self._answer, task, self.results.begin(task)))

    def _answer(self, task: Request, begun: Ticket | None) -> Finished:
        step = self.result_of(task.node if isinstance(task, Work) else SERVER)
        if step is None:
            return Finished(self.results.instead_of_stored(task, begun), None, 0.0)
        if step["event"]["kind"] == FAILED:
            return Finished(None, step["event"]["error"], 0.0)
        done = self.results.answer(task, step["event"], begun)
        assert isinstance(done, ComputeDone)
        return Finished(done.result, None, 0.0)

    def counts(self) -> dict[str, int]:
        return {}

    def close(self) -> None: ...


class _Ends(Exception):
    """Nothing more was recorded."""

    def __str__(self) -> str:
        return "the run went on, but its files end here"


class _Journal(NoJournal):
    """Compares the inputs of the simulation with the recorded ones. It is also its watcher.

    node: that of the last step.
    unexpected: whether that step is illegal, but wasn't in the run.
    """

    def __init__(self, recorded: Iterator[Recorded], machines: Mapping[str, StateMachine]) -> None:
        super().__init__()
        self._recorded, self._machines = recorded, machines
        self._next = next(recorded, None)
        self._steps: list[Stepped] = []
        self._asked = b""
        self.node, self.unexpected = SERVER, False

    def take(self) -> list[Stepped]:
        """Return the steps since the last call."""
        taken, self._steps = self._steps, []
        return taken

    def finish(self) -> None:
        """Raise Divergence if the run had more inputs."""
        if self._next is not None:
            raise self._differs(self._next, "the simulation has ended")

    def result_of(self, node: str) -> Recorded:
        """Return the next input. Raises Divergence unless it is a result of this node."""
        return self._expect(node, (DONE, FAILED), f"a result of {node} is needed")

    def saw(self, now: int, record: AggRound | AggEval) -> None: ...

    def stop_asked(self) -> StopAsked | None:
        """Return a request to stop if it was recorded as the next step."""
        recorded = self._next
        if recorded is None or (recorded["seq"], recorded["event"]["kind"]) != (self.seq, STOP):
            return None
        event = EVENTS.validate_python(recorded["event"])
        assert isinstance(event, StopAsked)
        return event

    def append(
        self,
        node: str,
        now: int,
        event: Event,
        released: Sequence[TimerKey],
        effects: Sequence[Effect] | None,
    ) -> None:
        """Keep a step. An input must be the next one of the recorded ones."""
        self.unexpected = effects is None
        if is_input(event) or (self._next is not None and self._next["seq"] == self.seq):
            what = f"{event.kind} of {node} at {in_seconds(now):.3f} s"
            recorded = self._expect(node, (event.kind,), what)
            if recorded["now"] != now:
                raise self._differs(recorded, what)
            if effects is not None and not recorded["legal"]:
                raise self._differs(recorded, NOW_LEGAL)
            self.unexpected = effects is None and recorded["legal"]
            self._next = next(self._recorded, None)
        self._asked = add_requests(self._asked, effects)
        machine = self._machines[node]
        self._steps.append(
            Stepped(self.seq, node, now, event, released, effects, machine.describe(), machine)
        )
        self.seq, self.node = self.seq + 1, node

    def _expect(self, node: str, kinds: Sequence[str], what: str) -> Recorded:
        """Return the next input, which must be of this step and node, and of one of these kinds."""
        recorded = self._next
        if recorded is None:
            raise _Ends
        is_here = (recorded["seq"], recorded["node"]) == (self.seq, node)
        if not is_here or recorded["event"]["kind"] not in kinds:
            raise self._differs(recorded, what)
        if recorded["asked"] != self._asked.hex():
            raise self._differs(recorded, "the clients or the server computed something else")
        return recorded

    def _differs(self, recorded: Recorded, what: str) -> Divergence:
        node, now, kind = recorded["node"], recorded["now"], recorded["event"]["kind"]
        then = f"{kind} of {node} in step {recorded['seq']} at {in_seconds(now):.3f} s"
        return Divergence(node, self.seq, now, f"{what}; recorded {then}")


class _Telemetry:
    """Compares the records with the run's telemetry, in order."""

    def __init__(self, lines: Iterator[Line], level: Level, journal: _Journal) -> None:
        self._lines, self._journal = _comparable(lines), journal
        self._levels = LEVELS[: LEVELS.index(level) + 1]

    def takes(self, level: Level) -> bool:
        return level in self._levels

    def write(self, node: str, t_ns: int, stamp_ns: int | None, record: Record) -> None:
        recorded = next(self._lines, None)
        if recorded is None:
            raise _Ends
        mine = {"node": node, "t_ns": t_ns, "stamp_ns": stamp_ns} | as_recorded(record, recorded)
        if mine != recorded:
            what = difference(mine, recorded, f"the record `{record.kind}`")
            raise Divergence(node, self._journal.seq - 1, t_ns, what)

    def finish(self) -> None:
        """Raise Divergence if the run had more records."""
        recorded = next(self._lines, None)
        if recorded is not None:
            what = f"the simulation has ended; recorded {name_of(recorded)}"
            raise Divergence(recorded["node"], self._journal.seq, recorded["t_ns"], what)

    def close(self) -> None: ...


def _comparable(lines: Iterator[Line]) -> Iterator[Recorded]:
    """Yield the records of the simulation, with node and times, and without what was measured."""
    for line in lines:
        record = line["record"]
        if record["kind"] not in OF_LAUNCHER:
            where = {name: line[name] for name in ("node", "t_ns", "stamp_ns")}
            yield where | {name: value for name, value in record.items() if name not in MEASURED}


def as_recorded(record: Record, recorded: Recorded) -> Recorded:
    """Return a record as plain data, with only the fields that the recorded one has."""
    plain: Recorded = without_added_fields(record, orjson.loads(orjson.dumps(record)), recorded)
    return plain
