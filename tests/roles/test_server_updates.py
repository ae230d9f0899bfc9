"""Updates at the server: illegal, ignored, diverged, stale and accepted ones."""

from dataclasses import replace
from math import inf, nan

import pytest

from flame.core.events import Received, StopAsked, TimerFired
from flame.core.messages import End, Payload, Update
from flame.core.state_machine import IllegalEvent
from flame.core.tensor import Tensor
from flame.core.time import SECOND
from flame.roles.inbox import JOIN, STOP
from flame.telemetry.records import Accepted, AggRound, Fault
from tests.stage import Stage, condition, numbers


def started(**changes: object) -> Stage:
    stage = Stage(condition(**changes))
    stage.start()
    return stage


class TestIllegal:
    """The error names the machine, its state and the event."""

    def test_a_message_that_is_no_update(self) -> None:
        with pytest.raises(
            IllegalEvent,
            match=(
                r"^server \(running, round 1, 3 in flight\) got"
                r" Received.*End"
            ),
        ):
            started().step(Received("t0", End("enough")))

    def test_an_event_of_no_known_kind(self) -> None:
        with pytest.raises(IllegalEvent, match="got kettle"):
            started().step("kettle")  # type: ignore[arg-type]

    @pytest.mark.parametrize("field", ["version", "bin", "iteration", "stamp"])
    def test_an_update_that_contradicts_its_assignment(self, field: str) -> None:
        stage = started()
        good = stage.update(1).msg
        assert isinstance(good, Update)
        bad = replace(good, **{field: getattr(good, field) + 1})
        with pytest.raises(
            IllegalEvent,
            match=r"update 1 of `t0`, which has .* but its assignment has \(0, 0, 0, 1000000000\)",
        ):
            stage.step(Received("t0", bad))

    @pytest.mark.parametrize(
        ("tensors", "what"),
        [
            ({}, r"the arrays \[\] instead of \['delta'\]"),
            ({"theta": numbers(1, 1)}, r"the arrays \['theta'\] instead of \['delta'\]"),
            (
                {"delta": numbers(1, 1), "u": numbers(1, 1)},
                r"the arrays \['delta', 'u'\] instead of \['delta'\]",
            ),
            (
                {"delta": numbers(1)},
                r"Tensor\(float64\[1\] .* as its `delta` instead of float64\[2\]",
            ),
            (
                {"delta": numbers(1, 1, 1)},
                r"Tensor\(float64\[3\] .* as its `delta` instead of float64\[2\]",
            ),
        ],
    )
    def test_an_upload_with_wrong_tensors(self, tensors: dict[str, Tensor], what: str) -> None:
        """A vector of one number would silently be added to all of theta."""
        stage = started()
        good = stage.update(1).msg
        assert isinstance(good, Update)
        with pytest.raises(IllegalEvent, match=f"update 1 of `t0`, which has {what}"):
            stage.step(Received("t0", replace(good, payload=Payload("update", tensors))))
        assert stage.machine.accepts == 0


class TestDropped:
    """An unexpected message is counted as a fault, and changes nothing."""

    def test_an_answer_from_another_client(self) -> None:
        stage = started()
        msg = stage.update(1).msg
        step = stage.step(Received("t1", msg))
        assert step.records(Fault) == [
            Fault("dropped", "t1", "update 1: not expected, or a duplicate")
        ]
        assert stage.machine.accepts == 0

    def test_an_answer_without_an_assignment(self) -> None:
        stage = started()
        msg = stage.update(1).msg
        assert isinstance(msg, Update)
        assert [
            fault.detail for fault in stage.step(Received("t0", replace(msg, id=99))).records(Fault)
        ] == ["update 99: not expected, or a duplicate"]

    def test_an_unknown_timer(self) -> None:
        step = started().step(TimerFired((SECOND, JOIN, "t0", 0)))
        assert [fault.what for fault in step.records(Fault)] == ["dropped"]

    def test_after_the_end_nothing_changes_any_more(self) -> None:
        stage = started(stop={"cycles": 1})
        stage.answer(1)
        assert stage.answer(2).stop is not None
        assert stage.answer(3).effects == []
        assert stage.machine.released == []
        assert stage.step(StopAsked("again")).effects == []


@pytest.mark.filterwarnings("ignore:overflow:RuntimeWarning")
class TestDiverged:
    """Values that aren't finite never enter the model. Several in a row end the run."""

    @pytest.mark.parametrize("value", [nan, inf, -inf])
    def test_one_broken_update_is_rejected(self, value: float) -> None:
        stage = started()
        [judged] = stage.answer(1, 0.0, value).records(Accepted)
        assert (judged.accepted, judged.reason, judged.rate) == (False, "not_finite", None)
        assert stage.sent[4][0] == "t0", "it gets new work"
        [judged] = stage.answer(4, 0.0, 1.0).records(Accepted)
        assert judged.accepted
        assert stage.answer(2, 0.0, value).stop is None, "it isn't the second one in a row"
        assert (stage.machine.accepts, stage.machine.rejects) == (1, 2)

    def test_one_client_cannot_end_the_run(self) -> None:
        stage = started(buffer_size=1, delays={"values": [1, 50, 50]})
        for assign in (1, 4, 5, 6, 7):
            assert stage.answer(assign, 0.0, nan).stop is None

    def test_an_overflow_of_the_model_names_the_cohort(self) -> None:
        stage = started(server_opt={"type": "sgd", "lr": 1e10})
        stage.answer(1, 1e300, 0.0)
        step = stage.answer(2, 1e300, 0.0)
        assert step.stop is not None
        assert step.stop.reason == "theta is not finite after the cohort t0, t1 (round 1)"
        assert step.assigns == {}
        assert step.evaluations == []
        assert len(step.records(AggRound)) == 1  # the close that did it is on record

    def test_an_overflow_of_the_aggregate_is_reported_first(self) -> None:
        stage = started()
        stage.answer(1, 1.7e308, 0.0)
        step = stage.answer(2, 1.7e308, 0.0)
        assert step.stop is not None
        assert step.stop.reason.startswith("G is not finite after the cohort t0, t1")


class TestStalenessAndSlots:
    """In a synchronous run with C > K, late updates are judged when they are released."""

    SYNC = {
        "loop": "sync",
        "buffer_size": 2,
        "concurrency": 3,
        "clients": 4,
        "delays": {"values": [1, 2, 2.5]},
    }

    def straggler(self, staleness: str) -> tuple[Stage, list[Accepted]]:
        stage = started(**self.SYNC, staleness=staleness, commit=[{"type": "cap", "max": 2}])
        stage.answer(1)
        stage.answer(2)
        step = stage.answer(3)
        return stage, step.records(Accepted)

    def test_exact_rejects_a_late_update_and_frees_its_client(self) -> None:
        stage, (judged,) = self.straggler("exact")
        assert (judged.accepted, judged.reason, judged.rate) == (
            False,
            "iteration 0 is not the current 1",
            None,
        )
        assert judged.interval_ns == (0, 2_500_000_000)
        assert (stage.machine.accepts, stage.machine.rejects) == (2, 1)
        assert "t2" in stage.machine.roster.free
        assert stage.machine.roster.in_flight == 2  # the cycle has dispatched what it may


class TestIntrusions:
    """Outside events are recorded, and end the run if necessary."""

    def test_a_requested_stop_sets_the_verdict_even_before_ready(self) -> None:
        step = Stage(condition()).step(StopAsked("nobody came", "CRASH"))
        assert step.stop is not None
        assert step.stop.verdict == "CRASH"

    def test_a_timer_with_a_wrong_key_is_a_fault(self) -> None:
        stage = started(stop={"runtime_s": 5.0})
        assert stage.step(TimerFired((5 * SECOND + 1, STOP, "t0", 0))).records(Fault) != []


class TestGradAware:
    """The align gate lowers the rate of some updates."""

    def run(self) -> tuple[Stage, list[Accepted], AggRound]:
        stage = started(
            buffer_size=3,
            rate={"type": "grad_aware", "base": "fedbuff"},
            commit=[{"type": "n_eff", "n": 0.001}],
        )
        first = stage.answer(1, 4.0, 0.0).records(Accepted)
        second = stage.answer(2, -3.0, 0.0).records(Accepted)
        step = stage.answer(3, 3.0, 4.0)
        return stage, [*first, *second, *step.records(Accepted)], step.records(AggRound)[0]

    def test_the_rates_and_their_parts_are_recorded(self) -> None:
        _, judged, _ = self.run()
        assert [each.rate for each in judged] == [1.0, 0.0, 1.0]
        assert [each.gated for each in judged] == [False, True, False]
        base = {"base": 1.0, "staleness": 1.0}
        assert judged[0].parts == base | {"align": 1.0}
        assert judged[1].parts == base | {"align": 0.0, "cos": -1.0}
        assert judged[2].parts == base | {"align": 1.0, "cos": pytest.approx(0.6)}

    def test_a_closed_cycle_counts_gated_updates_and_uses_their_rates(self) -> None:
        stage, _, close = self.run()
        assert (close.gated, close.reason) == (1, "n_eff")
        assert stage.theta == (-(4 + 3) / 3, -4 / 3)

    def test_a_closed_cycle_records_n_eff(self) -> None:
        """The mean square is (16 + 9 + 25) / 6. A = (4, 0) and B = (0, 2) give V = 20 / 4."""
        _, _, close = self.run()
        assert close.n_eff == pytest.approx(2 * (50 / 6) / 5)

    def test_each_cycle_is_gated_by_itself(self) -> None:
        stage = started(buffer_size=1, concurrency=2, rate="grad_aware")
        stage.answer(1, 1.0, 0.0)
        (judged,) = stage.answer(3, -1.0, 0.0).records(Accepted)
        assert (judged.gated, judged.at.cycle) == (False, 1)


def test_a_rejected_update_has_no_rate() -> None:
    stage = started(buffer_size=1, concurrency=2, staleness="same_bin", rate="fedbuff")
    assert stage.answer(1).records(Accepted)[0].parts == {"staleness": 1.0}
    stage.answer(3)
    (judged,) = stage.answer(2).records(Accepted)
    assert (judged.accepted, judged.rate, judged.parts, judged.gated) == (False, None, None, False)


def test_n_eff_is_computed_only_if_needed() -> None:
    stage = started(buffer_size=2)
    stage.answer(1)
    (close,) = stage.answer(2).records(AggRound)
    assert (close.n_eff, close.gated) == (None, 0)


@pytest.mark.parametrize(
    ("unit", "ages"), [("version", [0, 0, 0]), ("cycle", [0, 0, 2]), ("stamp", [1.0, 1.0, 2.0])]
)
def test_within_a_bin_staleness_in_versions_stays_constant(unit: str, ages: list[float]) -> None:
    """Two cycles close without a commit. The third update was dispatched at the start."""
    stage = started(
        buffer_size=1,
        concurrency=2,
        clients=2,
        staleness_unit=unit,
        rate="fedbuff",
        commit=[{"type": "cap", "max": 9}],
    )
    steps = [stage.answer(number) for number in (1, 3, 2)]
    judged = [each.records(Accepted)[0] for each in steps]
    assert [each.staleness for each in judged] == ages
    assert [each.rate for each in judged] == pytest.approx([(1 + s) ** -0.5 for s in ages])
    assert [each.records(AggRound)[0].cohort[0].staleness for each in steps] == ages


def test_a_rejected_update_records_its_age_in_the_same_unit() -> None:
    stage = started(
        buffer_size=1, concurrency=2, clients=2, staleness_unit="stamp", staleness="same_bin"
    )
    for number in (1, 3):
        stage.answer(number)
    (judged,) = stage.answer(2).records(Accepted)
    assert (judged.accepted, judged.staleness) == (False, 2.0)


@pytest.mark.parametrize(
    ("changes", "share"),
    [
        ({}, 0.01 * 1.5**0.5),
        (
            {"method": {"type": "forward_gradient", "perturb": {"type": "mean_of", "probes": 4}}},
            0.01 * 6**0.5,
        ),
        (
            {"method": {"type": "forward_gradient", "perturb": {"type": "best_of", "probes": 10}}},
            0.01 * (3 * 3.799621 / 2) ** 0.5,
        ),
        ({"method": "backprop"}, 0.01 * 3**0.5),
    ],
)
def test_the_server_step_gets_the_number_of_effective_probes(
    changes: dict[str, object], share: float
) -> None:
    """n = 3 uploads are worth w = 1, 4, 3.8 or all p = 2 directions.

    rho is capped at 0.01 sqrt(nw/p), and theta counts as at least 1 long.
    """
    stage = started(
        buffer_size=3, server_opt={"type": "trust_ratio", "rho": 0.5, "cap": 0.01}, **changes
    )
    for assign in (1, 2, 3):
        stage.answer(assign)
    assert stage.theta == pytest.approx((-share / 2**0.5, -share / 2**0.5), rel=1e-6)
