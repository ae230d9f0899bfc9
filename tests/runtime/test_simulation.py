"""The simulator: its clock, the order of events, and the end of a run.

Telemetry must not change anything.
"""

from collections.abc import Sequence
from random import Random
from time import perf_counter
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from flame.config import Condition
from flame.core.computations import Evaluate, Request, Worked
from flame.core.device_profile import Profile
from flame.core.effects import CancelTimer, Compute, Effect, Send, SetTimer, Stop
from flame.core.events import (
    ComputeDone,
    Event,
    Received,
    StopAsked,
    TimerFired,
    TimerKey,
)
from flame.core.messages import SERVER, End
from flame.core.state_machine import IllegalEvent
from flame.core.time import SECOND
from flame.roles.client import ClientRole, clients
from flame.roles.server import ServerRole
from flame.runtime.codec import size
from flame.runtime.compute.executors import Finished, Inline, Ticket
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.simulation import Outcome, Simulation
from flame.runtime.storage.journal import NoJournal
from flame.telemetry.records import AggEval, AggRound, Comm, Level, RunEnd, TrainerRound
from flame.telemetry.writer import NoTelemetry
from tests.stage import condition, numbers


class Records:
    """A telemetry sink that keeps all records."""

    def __init__(self, level: Level = "full") -> None:
        self.level, self.lines = level, list[tuple[str, int, int | None, Any]]()

    def takes(self, level: Level) -> bool:
        return self.level in ("full", level)

    def write(self, node: str, t_ns: int, stamp_ns: int | None, record: Any) -> None:
        self.lines.append((node, t_ns, stamp_ns, record))

    def close(self) -> None:
        """Nothing."""

    def of(self, kind: type) -> list[Any]:
        return [record for _, _, _, record in self.lines if isinstance(record, kind)]


class Steps(NoJournal):
    """A journal in memory."""

    def __init__(self) -> None:
        super().__init__()
        self.steps: list[tuple[str, int, Event, list[TimerKey], list[Effect]]] = []

    def append(
        self,
        node: str,
        now: int,
        event: Event,
        released: Sequence[TimerKey],
        effects: Sequence[Effect] | None,
    ) -> None:
        super().append(node, now, event, released, effects)
        self.steps.append((node, now, event, list(released), list(effects or [])))


class Answering(Inline):
    """An executor with given answers to some tasks.

    seconds: the computing time that it reports.
    """

    def __init__(self, of: Condition, **answers: Finished) -> None:
        super().__init__(open_learner(of))
        self.answers = answers

    def submit(self, task: Request) -> Ticket:
        return (
            _Given(self.answers[task.kind]) if task.kind in self.answers else super().submit(task)
        )


class _Given:
    def __init__(self, finished: Finished) -> None:
        self.finished = finished

    def wait(self) -> Finished:
        return self.finished


def simulated(
    of: Condition, executor: Inline | None = None, **how: Any
) -> tuple[Outcome, Steps, Records]:
    """Simulate a condition. Returns the outcome, the journal and the telemetry."""
    facts, steps, ledger = open_learner(of).facts, Steps(), how.pop("sink", None) or Records()
    world = Simulation(
        ServerRole(of, facts),
        clients(of, facts),
        executor or Inline(open_learner(of)),
        steps,
        ledger,
        **how,
    )
    return world.run(), steps, ledger


SMALL = condition(
    stop={"cycles": 6}, eval={"every": 2, "seconds": 0.25}, server_opt={"type": "sgd", "lr": 0.1}
)


def test_a_run_ends_with_a_verdict_and_its_virtual_time() -> None:
    started = perf_counter()
    outcome, steps, ledger = simulated(SMALL)
    assert (outcome.verdict, outcome.reason) == ("COMPLETED", "6 cycles")
    assert 0 < outcome.wall_s < perf_counter() - started
    assert all(0 <= close.wall_s <= outcome.wall_s for close in ledger.of(AggRound))
    assert outcome.now == steps.steps[-1][1]
    assert outcome.steps == len(steps.steps) == steps.seq


def test_the_clock_jumps_forward_to_the_next_event() -> None:
    """An update arrives exactly at the due of its assignment."""
    _, steps, _ = simulated(SMALL)
    instants = [now for _, now, _, _, _ in steps.steps]
    assert instants == sorted(instants)
    updates = [
        (now, event.msg.stamp)
        for node, now, event, _, _ in steps.steps
        if node == SERVER and isinstance(event, Received)
    ]  # type: ignore[union-attr]
    assert len(updates) > 6
    assert all(now == stamp for now, stamp in updates)


def test_in_arrival_order_the_stamp_is_the_time_of_arrival() -> None:
    """Nothing is late in a simulation.

    So without equal delays, both orders release the same rows.
    """
    plain = {"delays": {"values": [1.0, 1.3, 0.7]}, "stop": {"cycles": 9}}
    _, arrival, _ = simulated(condition(commit_order="arrival", pacing="relative", **plain))
    _, stamped, _ = simulated(condition(**plain))
    released = [(key, now) for _, now, _, keys, _ in arrival.steps for key in keys]
    assert all(key[0] == now for key, now in released)
    assert [key for key, _ in released] == [key for *_, keys, _ in stamped.steps for key in keys]
    assert len(released) > 15


def test_long_work_due_after_the_end_is_never_computed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flame.runtime.compute.executors.SHORT_S", 0.0)
    executor = Inline(open_learner(SMALL))
    waited: list[Request] = []
    run = executor._learner.run
    executor._learner.run = lambda task: (waited.append(task), run(task))[1]  # type: ignore[method-assign,func-returns-value]
    simulated(SMALL, executor)
    assert executor.counts()["tasks"] > len(waited) > 10


class TestCrash:
    """A second failure ends the run, and the end is recorded."""

    def test_a_job_of_a_client(self) -> None:
        outcome, _, ledger = simulated(
            SMALL, Answering(SMALL, work=Finished(None, "MemoryError: full", 0.0))
        )
        assert (outcome.verdict, outcome.reason) == (
            "CRASH",
            "`t0`: job 1 failed twice: MemoryError: full",
        )
        (end,) = ledger.of(RunEnd)
        assert end.verdict == "CRASH"
        assert end.reason == "MemoryError; the error is in the run's folder"

    def test_an_evaluation(self) -> None:
        outcome, _, ledger = simulated(
            SMALL, Answering(SMALL, evaluate=Finished(None, "MemoryError: full", 0.0))
        )
        assert (outcome.verdict, outcome.reason) == (
            "CRASH",
            "server: evaluation of version 2 failed twice: MemoryError: full",
        )
        assert [end.verdict for end in ledger.of(RunEnd)] == ["CRASH"]

    def test_an_answer_without_result_and_error_is_a_failure_too(self) -> None:
        outcome, _, _ = simulated(SMALL, Answering(SMALL, work=Finished(None, None, 0.0)))
        assert outcome.reason.endswith("no result")

    def test_an_illegal_event_is_located(self) -> None:
        """An update of the wrong length raises with the machine, the step and the virtual time."""
        wrong = Worked({"delta": numbers(1, 2, 3)}, 8, 1.0, 1.0, 1.0)
        with pytest.raises(
            IllegalEvent,
            match=(
                r"^server \(running.*update 1 of `t0`.*\n  step 5 at 00:00:01\.000"
                r" virtual\nhint: .*--until 5"
            ),
        ):
            simulated(SMALL, Answering(SMALL, work=Finished(wrong, None, 0.0)))


class TestWatching:
    """Telemetry and watchers don't change a run."""

    def test_the_driver_adds_measured_values(self) -> None:
        seconds = 0.125
        result = Worked({"delta": numbers(0.5, 0.5)}, 8, 1.0, 1.0, 1.0)
        _, steps, ledger = simulated(SMALL, Answering(SMALL, work=Finished(result, None, seconds)))
        closes = {record.vclock_ns for record in ledger.of(AggRound)}
        assert closes <= {now for _, now, _, _, _ in steps.steps}
        assert all(record.wall_s >= 0 for record in ledger.of(AggRound))
        assert all(record.phases == {"compute": seconds} for record in ledger.of(TrainerRound))

    def test_a_record_has_its_time_and_the_servers_stamp(self) -> None:
        for node, t_ns, stamp_ns, record in simulated(SMALL)[2].lines:
            assert (stamp_ns is None) == (
                node != SERVER or (isinstance(record, Comm) and record.direction == "up")
            )
            assert stamp_ns is None or stamp_ns <= t_ns

    def test_bytes_are_counted_by_the_codec_for_each_message(self) -> None:
        _, steps, ledger = simulated(SMALL)
        messages = [
            effect.msg
            for *_, effects in steps.steps
            for effect in effects
            if isinstance(effect, Send)
        ]
        assert [record.message_bytes for record in ledger.of(Comm)] == [
            size(msg) for msg in messages
        ]
        assert {(record.direction, record.payload) for record in ledger.of(Comm)} == {
            ("down", "full"),
            ("up", "update"),
        }

    def test_bytes_are_counted_only_if_recorded(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(
            "flame.runtime.simulation.comm_record", lambda *_: pytest.fail("bytes were counted")
        )
        simulated(SMALL, sink=Records("summary"))

    def test_a_watcher_sees_closes_and_evaluations_in_time(self) -> None:
        watcher = Watcher()
        _, _, ledger = simulated(SMALL, watcher=watcher)
        assert [type(record) for _, record in watcher.seen] == [
            type(r) for _, _, _, r in ledger.lines if isinstance(r, AggRound | AggEval)
        ]
        assert [now for now, _ in watcher.seen] == sorted(now for now, _ in watcher.seen)

    def test_a_watcher_cannot_stop_an_ended_run(self) -> None:
        count = len(simulated(SMALL)[1].steps)
        outcome, _, _ = simulated(SMALL, watcher=Watcher(after=count - 1))
        assert outcome.verdict == "COMPLETED"


class Watcher:
    """Records what it is told, and asks for a stop after this many questions."""

    def __init__(self, after: int | None = None) -> None:
        self.after, self.asked, self.seen = after, 0, list[tuple[int, Any]]()

    def saw(self, now: int, record: AggRound | AggEval) -> None:
        self.seen.append((now, record))

    def stop_asked(self) -> StopAsked | None:
        self.asked += 1
        return StopAsked("enough", "WALL_CEILING") if self.asked == self.after else None


@pytest.mark.parametrize("wire_roundtrip", [None, False, True])
def test_messages_are_passed_by_reference_unless_encoded(
    wire_roundtrip: bool | None,
) -> None:
    how: dict[str, Any] = {} if wire_roundtrip is None else {"wire_roundtrip": wire_roundtrip}
    _, steps, _ = simulated(SMALL, **how)
    sent = [
        effect.msg for *_, effects in steps.steps for effect in effects if isinstance(effect, Send)
    ]
    received = [event.msg for _, _, event, _, _ in steps.steps if isinstance(event, Received)]
    assert len(received) > 20
    assert {any(msg is other for other in sent) for msg in received} == {not wire_roundtrip}


class Puppet:
    """A server with given effects for each event."""

    released: Sequence[TimerKey] = ()
    model = SimpleNamespace(weights={"theta": np.zeros(1)})

    def __init__(self, script: dict[Any, list[Effect]]) -> None:
        self.script, self.heard = script, list[tuple[int, Any]]()

    def step(self, now: int, event: Event) -> list[Effect]:
        what = (
            event.key[3]
            if isinstance(event, TimerFired)
            else event.job
            if isinstance(event, ComputeDone)
            else type(event).__name__
        )
        self.heard.append((now, what))
        return self.script.get(what, [])

    def describe(self) -> str:
        return "puppet"


def played(script: dict[Any, list[Effect]], **how: Any) -> list[tuple[int, Any]]:
    """Return the events that a puppet received, with their times."""
    puppet = Puppet(script)
    Simulation(puppet, {}, Inline(open_learner(SMALL)), NoJournal(), NoTelemetry(), **how).run()  # type: ignore[arg-type]
    return puppet.heard


def timer(number: int, at: int) -> SetTimer:
    return SetTimer((at, 4, "", number), at)


class TestOrder:
    """Events at the same time are handled in order, unless ties are shuffled.

    The clock advances before a step.
    """

    def test_simultaneous_events_come_in_order_of_creation(self) -> None:
        script: dict[Any, list[Effect]] = {
            "Started": [timer(1, 10), timer(2, 10), timer(3, 0), timer(4, 0)],
            1: [
                timer(5, 10),
                timer(6, 3),
            ],  # what is due now, or was due before, waits behind what was there
            6: [Stop("COMPLETED", "")],
        }
        assert played(script) == [
            (0, "Started"),
            (0, 3),
            (0, 4),
            (10, 1),
            (10, 2),
            (10, 5),
            (10, 6),
        ]

    def test_shuffled_ties_keep_their_times(self) -> None:
        script: dict[Any, list[Effect]] = {
            "Started": [*(timer(n, 10) for n in range(8)), timer(9, 11)],
            9: [Stop("COMPLETED", "")],
        }
        orders = {tuple(what for _, what in played(script, ties=Random(seed))) for seed in range(6)}
        assert len(orders) > 1
        assert {tuple(sorted(order[1:-1])) for order in orders} == {tuple(range(8))}
        assert {order[-1] for order in orders} == {9}

    def test_a_cancelled_timer_does_not_fire_and_may_be_set_again(self) -> None:
        script: dict[Any, list[Effect]] = {
            "Started": [timer(1, 10), timer(2, 20), CancelTimer((20, 4, "", 2)), timer(3, 30)],
            3: [SetTimer((20, 4, "", 2), 40)],
            2: [Stop("COMPLETED", "")],
        }
        assert played(script) == [(0, "Started"), (10, 1), (30, 3), (40, 2)]

    def test_a_result_comes_at_its_not_before_or_now(self) -> None:
        task = Evaluate(0, {"theta": numbers(0, 0)})
        script: dict[Any, list[Effect]] = {
            "Started": [timer(1, 10)],
            1: [Compute(7, task, 25), Compute(8, task, 5)],
            7: [Stop("COMPLETED", "")],
        }
        assert played(script) == [(0, "Started"), (10, 1), (10, 8), (25, 7)]

    def test_results_come_after_all_events_of_their_time(self) -> None:
        """So the work that these lead to is submitted before the driver waits for a result."""
        task = Evaluate(0, {"theta": numbers(0, 0)})
        script: dict[Any, list[Effect]] = {
            "Started": [Compute(7, task, 0), timer(1, 0), Compute(8, task, 10), timer(2, 10)],
            2: [timer(3, 10)],
            8: [Stop("COMPLETED", "")],
        }
        assert played(script) == [(0, "Started"), (0, 1), (0, 7), (10, 2), (10, 3), (10, 8)]

    def test_the_first_stop_counts(self) -> None:
        puppet = Puppet({"Started": [Stop("COMPLETED", "one"), Stop("CRASH", "two")]})
        outcome = Simulation(
            puppet, {}, Inline(open_learner(SMALL)), NoJournal(), NoTelemetry()
        ).run()  # type: ignore[arg-type]
        assert (outcome.verdict, outcome.reason) == ("COMPLETED", "one")

    def test_a_run_without_an_end_is_an_error(self) -> None:
        with pytest.raises(
            RuntimeError, match="no events are left, but the run hasn't ended: puppet"
        ):
            played({"Started": [timer(1, 10)]})


def test_a_client_that_stops_does_not_end_the_run() -> None:
    """Its Stop concerns only itself. A crash would end the run."""
    client = ClientRole(SMALL, Profile("t0", SECOND), open_learner(SMALL).facts.layout)
    puppet = Puppet(
        {"Started": [Send("t0", End("over")), timer(1, 10)], 1: [Stop("COMPLETED", "mine")]}
    )
    outcome = Simulation(
        puppet, {"t0": client}, Inline(open_learner(SMALL)), NoJournal(), Records()
    ).run()  # type: ignore[arg-type]
    assert outcome.reason == "mine"
    assert [what for _, what in puppet.heard] == ["Started", 1]
