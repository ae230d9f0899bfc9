"""The end of a run: stop rules, evaluations, targets and time budgets."""

from typing import Any

import pytest

from flame.config.stop_rules import Stall, StopRules
from flame.core.computations import Evaluate, Evaluated
from flame.core.effects import Stop
from flame.core.events import PeerDown, TimerFired
from flame.core.time import SECOND
from flame.roles.inbox import EVAL, JOIN, OWN, STOP, UPDATE
from flame.roles.stop_rules import EvalHistory
from flame.telemetry.records import AggEval, AggRound, Fault, Intrusion, RunEnd
from tests.stage import Stage, StepEffects, condition


def started(**changes: object) -> Stage:
    stage = Stage(condition(**changes))
    stage.start()
    return stage


def one_at_a_time(**changes: object) -> Stage:
    """Return a stage with one client and K = C = 1: an update each second closes a cycle."""
    return started(clients=1, buffer_size=1, concurrency=1, **changes)


class TestStopRules:
    """Counts of progress end a run. The first rule that is true gives the reason."""

    @pytest.mark.parametrize(
        ("rules", "closes", "reason"),
        [
            ({"cycles": 3}, 3, "3 cycles"),
            ({"rounds": 2}, 4, "2 rounds"),
            ({"accepts": 3}, 3, "3 accepts"),
            ({"accepts": 9, "cycles": 3}, 3, "3 cycles"),
            ({"rounds": 2, "cycles": 4}, 4, "4 cycles"),
        ],
    )
    def test_each_count_ends_the_run_when_it_is_reached(
        self, rules: dict[str, int], closes: int, reason: str
    ) -> None:
        stage = one_at_a_time(stop=rules, commit=[{"type": "cap", "max": 2}])
        for number in range(1, closes):
            assert stage.answer(number).stop is None
        step = stage.answer(closes)
        assert step.stop == Stop("COMPLETED", reason)
        assert step.assigns == {}

    def test_accepts_are_checked_when_a_cycle_closes(self) -> None:
        stage = started(stop={"accepts": 1})
        assert stage.answer(1).stop is None
        assert stage.answer(2).stop == Stop("COMPLETED", "2 accepts")

    def test_the_last_record_says_how_it_ended(self) -> None:
        stage = one_at_a_time(stop={"cycles": 1})
        step = stage.answer(1)
        (end,) = step.records(RunEnd)
        assert (end.verdict, end.reason, end.accepts, end.rejects, end.voids, end.at.cycle) == (
            "COMPLETED",
            "1 cycles",
            1,
            0,
            0,
            1,
        )
        assert isinstance(step.effects[-1], Stop)


class TestBudget:
    """`runtime_s` is a budget in stamps: rows after it aren't released."""

    def test_a_row_one_nanosecond_later_is_not(self) -> None:
        stage = one_at_a_time(stop={"runtime_s": 0.999999999})
        assert stage.answer(1).effects == []  # arrived first, and still waits
        step = stage.step(TimerFired((SECOND, STOP, OWN, 0)))
        assert step.stop is not None
        assert stage.machine.accepts == 0


class TestEvaluation:
    """An evaluation is a row at the stamp of its commit plus `eval.seconds`."""

    def test_it_evaluates_the_committed_model(self) -> None:
        stage = one_at_a_time(eval={"every": 1, "seconds": 0.25})
        (asked,) = stage.answer(1, 3.0, 4.0).evaluations
        assert (asked.job, asked.not_before) == (1, 1_250_000_000)
        assert asked.request == Evaluate(1, stage.machine.model.weights)
        assert stage.theta == (-3.0, -4.0)

    def test_nothing_later_is_released_before_it(self) -> None:
        stage = one_at_a_time(eval={"every": 1, "seconds": 0.5})
        stage.answer(1)
        assert stage.answer(2).effects == []  # due 2 s, the evaluation 1.5 s
        step = stage.scored(1, 0.75)
        assert stage.machine.released == [
            (1_500_000_000, EVAL, OWN, 1),
            (2 * SECOND, UPDATE, "t0", 2),
        ]
        (record,) = step.records(AggEval)
        assert (record.version, record.stamp_ns, record.score) == (1, 1_500_000_000, 0.75)
        assert record.at.model_version == 1  # where the run stood before the next decision

    def test_without_a_duration_it_precedes_updates_with_the_same_stamp(self) -> None:
        stage = started(
            buffer_size=1,
            concurrency=2,
            clients=2,
            delays={"values": [1.0, 1.0]},
            eval={"every": 1},
        )
        stage.answer(2)
        assert len(stage.answer(1).evaluations) == 1
        assert stage.machine.released == [(SECOND, UPDATE, "t0", 1)]
        stage.scored(1)
        assert stage.machine.released == [(SECOND, EVAL, OWN, 1), (SECOND, UPDATE, "t1", 2)]

    def test_with_blocking_it_delays_dispatches(self) -> None:
        """The stamp is max(cause, end of the evaluation).

        So t1, whose cause is before the end, waits for it too.
        """
        stage = started(
            buffer_size=1,
            concurrency=2,
            delays={"values": [1.0, 1.25, 5.0]},
            eval={"every": 1, "seconds": 0.5, "blocks": True},
        )
        first = stage.answer(1).assigns["t0"]
        assert (first.stamp, first.due) == (1_500_000_000, 2_500_000_000)
        second = stage.answer(2).assigns["t1"]
        assert (second.stamp, second.due) == (1_750_000_000, 3_000_000_000)

    def test_a_dispatch_after_the_evaluation_is_not_delayed(self) -> None:
        stage = started(
            eval={"every": 1, "seconds": 0.5, "blocks": True}, population={"joins": {"t2": 4.0}}
        )
        stage.answer(1)
        assert {assign.stamp for assign in stage.answer(2).assigns.values()} == {2_500_000_000}
        stage.scored(1)
        stage.answer(3)
        assert stage.timer(4.0, JOIN, "t2").assigns["t2"].stamp == 4 * SECOND

    def test_the_run_waits_for_the_last_evaluation(self) -> None:
        stage = one_at_a_time(stop={"cycles": 1}, eval={"every": 1, "seconds": 0.5})
        step = stage.answer(1)
        assert (step.stop, step.assigns) == (None, {})
        assert len(step.evaluations) == 1
        step = stage.scored(1)
        assert step.stop == Stop("COMPLETED", "1 cycles")
        assert [type(effect).__name__ for effect in step.effects] == ["Emit", "Emit", "Stop"]

    def test_the_run_waits_for_all_open_evaluations(self) -> None:
        stage = one_at_a_time(stop={"cycles": 3}, eval={"every": 1, "seconds": 5.0})
        for number in (1, 2, 3):
            stage.answer(number)
        assert stage.scored(2).effects == []
        assert len(stage.scored(1).records(AggEval)) == 2
        assert stage.scored(3).stop is not None

    def test_a_client_lost_after_the_stop_is_only_reported(self) -> None:
        stage = one_at_a_time(stop={"cycles": 1}, eval={"every": 1})
        stage.answer(1)
        step = stage.step(PeerDown("t0", "gone"))
        assert [intrusion.voided for intrusion in step.records(Intrusion)] == [[]]
        assert stage.scored(1).stop is not None

    def test_an_unknown_evaluation_is_ignored(self) -> None:
        assert [fault.detail for fault in one_at_a_time().scored(7).records(Fault)] == [
            "evaluation 7: not expected, or a duplicate"
        ]


class TestConverged:
    """The run ends when the last `window` evaluations reach the target."""

    def run(self, *scores: float, window: int = 2) -> list[StepEffects]:
        stage = one_at_a_time(
            stop={"cycles": 9, "target": {"at_least": 0.8, "window": window}}, eval={"every": 1}
        )
        steps = []
        for number, score in enumerate(scores, start=1):
            stage.answer(number)
            steps.append(stage.scored(number, score))
        return steps

    def test_a_loss_may_be_the_target(self) -> None:
        stage = one_at_a_time(
            stop={"cycles": 9, "target": {"metric": "loss", "at_most": 0.5, "window": 1}},
            eval={"every": 1},
        )
        stops = []
        for number, loss in enumerate((0.6, 0.5), start=1):
            stage.answer(number)
            stops.append(stage.scored(number, loss=loss).stop)
        assert stops == [
            None,
            Stop("CONVERGED", "1 evaluations in a row with loss at or under 0.5"),
        ]

    def test_without_a_target_nothing_converges(self) -> None:
        stage = one_at_a_time(eval={"every": 1})
        stage.answer(1)
        assert stage.scored(1, 1.0).stop is None

    def test_the_last_evaluation_may_change_the_verdict(self) -> None:
        stage = one_at_a_time(
            stop={"cycles": 1, "target": {"at_least": 0.8, "window": 1}}, eval={"every": 1}
        )
        stage.answer(1)
        step = stage.scored(1, 0.8)
        assert step.stop is not None
        assert step.stop.verdict == "CONVERGED"
        assert len(step.of(Stop)) == len(step.records(RunEnd)) == 1

    def test_a_stop_rule_does_not_overwrite_it(self) -> None:
        """The run converged while another evaluation was open. Later results don't count."""
        stage = one_at_a_time(
            stop={"cycles": 9, "target": {"at_least": 0.8, "window": 1}},
            eval={"every": 1, "seconds": 1.5},
        )
        stage.answer(1)
        stage.answer(2)
        step = stage.scored(1, 0.9, at=2.5)
        assert step.stop is None
        assert stage.machine.phase == "closing"
        assert stage.scored(2, 0.1).stop == Stop(
            "CONVERGED", "1 evaluations in a row with the score at or over 0.8"
        )


class TestStalled:
    """The run ends if no evaluation has improved enough for a while."""

    def run(self, *scores: tuple[float, float], **stall: Any) -> list[StepEffects]:
        """Evaluate each second, with the given (score, loss)."""
        stage = one_at_a_time(
            stop={"cycles": 99, "stall": {"window_s": 2} | stall}, eval={"every": 1}
        )
        steps = []
        for number, (score, loss) in enumerate(scores, start=1):
            stage.answer(number)
            steps.append(stage.scored(number, score, loss=loss))
        return steps

    def stops(self, *scores: tuple[float, float], **stall: Any) -> int | None:
        """Return after how many evaluations the run ends."""
        verdicts = [step.stop and step.stop.verdict for step in self.run(*scores, **stall)]
        assert set(verdicts) <= {None, "STALLED"}
        return verdicts.index("STALLED") + 1 if "STALLED" in verdicts else None

    def test_two_seconds_after_the_last_progress(self) -> None:
        steps = self.run((0.5, 1.0), (0.5, 1.0), (0.5, 1.0))
        assert [step.stop for step in steps] == [
            None,
            None,
            Stop("STALLED", "neither the score nor loss has improved for 2.0 s of simulated time"),
        ]

    def test_one_hundredth_of_the_score_or_of_loss_is_progress(self) -> None:
        flat = (0.5, 1.0)
        assert self.stops(flat, flat, (0.51, 1.0), flat, flat) == 5
        assert self.stops(flat, flat, (0.5, 0.99), flat, flat) == 5
        assert self.stops(flat, flat, (0.509, 0.991)) == 3

    def test_only_the_configured_quantity_counts(self) -> None:
        better = [(0.5 + 0.1 * second, 1.0) for second in range(4)]
        assert (self.stops(*better, on="score"), self.stops(*better, on="loss")) == (None, 3)
        lower = [(0.5, 1.0 - 0.1 * second) for second in range(4)]
        assert (self.stops(*lower, on="score"), self.stops(*lower, on="loss")) == (3, None)

    def test_small_improvements_add_up(self) -> None:
        """Each second brings half of the required progress, so every other evaluation counts."""
        assert self.stops(*((0.5 + 0.0051 * second, 1.0) for second in range(12))) is None

    def test_the_best_value_is_kept_after_a_drop(self) -> None:
        assert self.stops((0.8, 1.0), (0.2, 2.0), (0.7, 1.5)) == 3

    @pytest.mark.parametrize(
        ("improving", "seconds", "stall", "last"),
        [
            (1, 8000, {}, 31),
            (40, 8000, {}, 80),
            (1, 100, {}, 73),
            (1, 8000, {"window_s": 7199}, 2),
        ],
    )
    def test_the_default_window_waits_for_30_evaluations_and_half_of_all(
        self, improving: int, seconds: int, stall: Any, last: int
    ) -> None:
        rules, history = StopRules(cycles=99, stall=stall), EvalHistory()
        for number in range(1, last + 1):
            stamp, loss = number * seconds * 10**9, 0.9 ** min(number, improving)
            history = history.after(stamp, Evaluated(score=0.5, loss=loss, samples=8), rules)
            assert (history.stalled(rules.stall, stamp) is not None) == (number == last)

    def test_convergence_is_checked_first(self) -> None:
        rules = {"cycles": 99, "target": {"at_least": 0.5, "window": 3}, "stall": {"window_s": 2}}
        stage = one_at_a_time(stop=rules, eval={"every": 1})
        for number in (1, 2, 3):
            stage.answer(number)
            step = stage.scored(number, 0.5)
        assert step.stop is not None
        assert step.stop.verdict == "CONVERGED"

    def test_evaluations_after_the_stop_cannot_stall_it(self) -> None:
        stage = one_at_a_time(
            stop={"cycles": 3, "stall": {"window_s": 2}}, eval={"every": 1, "seconds": 2.5}
        )
        for number in (1, 2, 3):
            stage.answer(number)
        stops = [stage.scored(number, 0.5, at=number + 2.5).stop for number in (1, 2, 3)]
        assert stops == [None, None, Stop("COMPLETED", "3 cycles")]

    def test_a_target_adds_a_stall_guard_by_default(self) -> None:
        guarded = {"cycles": 5, "target": {"at_least": 0.5}}
        assert StopRules.model_validate(guarded).stall == Stall(window_s=7200)
        assert StopRules.model_validate(guarded | {"stall": None}).stall is None
        assert StopRules.model_validate({"cycles": 5}).stall is None


def test_reaching_a_limit_before_the_target_is_not_a_success() -> None:
    stage = one_at_a_time(
        stop={"cycles": 1, "target": {"at_least": 0.8, "window": 1}}, eval={"every": 1}
    )
    stage.answer(1)
    stop = stage.scored(1, 0.7).stop
    assert stop == Stop(
        "DID_NOT_CONVERGE", "1 cycles, and no 1 evaluations in a row with the score at or over 0.8"
    )


class TestProgressRecords:
    """The progress in a record is that before the decision."""

    def test_a_closed_cycle_reports_its_own_progress(self) -> None:
        stage = one_at_a_time(
            task={"type": "surrogate", "parameters": 2, "bins": 2},
            commit=[{"type": "cap", "max": 2}],
        )
        closes = [stage.answer(number, 2.0, 0.0).records(AggRound)[0] for number in (1, 2, 3)]
        seen = [
            (close.at.bin, close.at.iteration, close.at.model_version, close.at.cycle)
            for close in closes
        ]
        assert seen == [(0, 0, 0, 0), (0, 1, 0, 1), (1, 0, 1, 2)]
        assert [
            (close.committed, close.reason, close.grad_norm, close.pool) for close in closes
        ] == [
            (False, "keep", None, 1),
            (True, "cap", 2.0, 2),
            (False, "keep", None, 1),
        ]
        assert [close.stamp_ns for close in closes] == [SECOND, 2 * SECOND, 3 * SECOND]
        assert closes[1].model == stage.machine.model.weights["theta"].digest
        assert closes[1].threshold is None

    def test_the_threshold_of_the_gate_is_recorded(self) -> None:
        stage = one_at_a_time(
            commit=[{"type": "variance", "threshold": 0.25}, {"type": "cap", "max": 2}]
        )
        assert stage.answer(1).records(AggRound)[0].threshold == 0.25
