"""The engine: verdicts, root causes, and which runs can be compared."""

from collections.abc import Callable
from pathlib import Path

import pytest

from flame.core.progress import Progress
from flame.errors import TelemetryError
from flame.store.rundir import RunDir, RunPair
from flame.telemetry.records import Intrusion
from parity.engine import Options, RefusedError, Report, check, pair_of
from parity.ladder import Ladder
from parity.rung import (
    DIAG,
    DIST,
    EXACT,
    PHYSICAL,
    Finding,
    Measure,
    Rung,
    failed,
    measured,
    passed,
)
from parity.rungs import LADDER
from tests.parity.edits import Edit, cycle_is
from tests.parity.fixtures import condition, fidelity, write_pair, write_run
from tests.parity.made_up import make_rung

Judge = Callable[..., Report]


def shift(effect: float, p: float, *, critical: float = 0.1) -> Measure:
    """Return a measure with this effect."""
    return Measure("KS", effect, 0.2, 50, critical, p, 1e-4, 60)


def run(pair: RunPair, *rungs: Rung, **options: object) -> Report:
    """Compare a pair with these rungs only."""
    return check(pair, Ladder(rungs), Options(**options))  # type: ignore[arg-type]


# ---- verdicts


@pytest.mark.slow
def test_a_missing_kind_of_record_is_named(good: RunPair, judge: Judge) -> None:
    Edit(good.real).drop("comm")
    assert judge(good).of("Cm").reason == "real has no `comm.message_bytes`: no comm record"


@pytest.mark.slow
def test_a_level_that_lacks_a_record_is_named(tmp_path: Path, judge: Judge) -> None:
    report = judge(write_pair(tmp_path, condition(), level="summary"))
    assert (
        report.of("R1").reason
        == "real has telemetry level `summary`, and `dispatch.id` needs level `full`"
    )
    assert report.of("TC1").verdict == "PASS"
    assert report.of("L1").verdict == "PASS"
    assert report.exit_code == 0


def test_a_need_can_be_limited_to_one_run(good: RunPair) -> None:
    report = run(
        good,
        make_rung("A", needs=["real:lateness.late_s"]),
        make_rung("B", needs=["sim:lateness.late_s"]),
        make_rung("C", needs=["verdict.sim_rate"]),
    )
    assert [result.verdict for result in report.results] == ["PASS", "SKIP", "PASS"]


@pytest.mark.slow
def test_rungs_that_need_a_verdict_are_skipped_without_one(good: RunPair, judge: Judge) -> None:
    (good.sim.path / "verdict.json").unlink()
    report = judge(good)
    assert report.of("K5").reason == "sim has no `verdict.verdict`"
    assert report.of("Sp").verdict == "SKIP"
    assert "sim has no verdict" in report.notes[0]
    assert report.of("L1").verdict == "PASS"


def test_a_rung_that_raises_is_an_error_and_blocks_dependent_rungs(good: RunPair) -> None:
    report = run(
        good, make_rung("A", ValueError("boom")), make_rung("B", upstream=("A",)), make_rung("C")
    )
    assert report.of("A").verdict == "ERROR"
    assert "ValueError: boom" in report.of("A").reason
    assert report.of("B").verdict == "BLOCKED"
    assert report.of("B").reason == "it rests on a, which broke"
    assert report.of("C").verdict == "PASS"
    assert report.exit_code == 2


def test_unreadable_telemetry_raises(good: RunPair) -> None:
    with pytest.raises(TelemetryError):
        run(good, make_rung("A", TelemetryError("line 3")))


def test_root_cause_and_downstream(good: RunPair) -> None:
    report = run(
        good,
        make_rung("A", failed("a")),
        make_rung("B", upstream=("A",)),
        make_rung("C", failed("c"), upstream=("B",)),
        make_rung("D", failed("d")),
    )
    assert [result.role for result in report.results] == [
        "ROOT-CAUSE",
        None,
        "DOWNSTREAM",
        "ROOT-CAUSE",
    ]
    assert report.of("C").by == ("A",)
    assert report.exit_code == 1


@pytest.mark.parametrize(
    ("rungs", "reason"),
    [
        ([make_rung("A"), make_rung("A")], "same id"),
        ([make_rung("A", upstream=("Z",))], "unknown upstream `Z`"),
        (
            [make_rung("A", upstream=("B",)), make_rung("B", upstream=("A",))],
            "`A` is listed before `B`",
        ),
        ([make_rung("A", upstream=("B",)), make_rung("B")], "`A` is listed before `B`"),
    ],
)
def test_an_invalid_ladder_is_refused(rungs: list[Rung], reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        Ladder(rungs)


def test_the_ladder_is_in_causal_order() -> None:
    assert LADDER.upstream("K1") == ["TC1", "K10"]
    assert {"P0", "I0", "K6", "U4", "R1", "S34", "P3", "K1"} <= set(LADDER.upstream("L1"))


# ---- tiers and options


def test_the_fidelity_tier_may_change_a_rungs_tier(tmp_path: Path) -> None:
    pair = write_pair(tmp_path, fidelity(), noise=(1, 2))
    report = run(
        pair,
        make_rung("A", failed("it"), tier=EXACT, fidelity=DIAG),
        make_rung("B", failed("it"), tier=EXACT),
    )
    assert [(result.tier, result.verdict) for result in report.results] == [
        ("DIAG", "DIAG"),
        ("EXACT", "FAIL"),
    ]


def test_strict_enforces_diagnostics_with_a_tolerance(good: RunPair) -> None:
    rungs = (
        make_rung("A", failed("over"), tier=DIAG),
        make_rung("B", passed(), tier=DIAG),
        make_rung("C", Finding(None, "42"), tier=DIAG),
    )
    assert [result.verdict for result in run(good, *rungs).results] == ["DIAG", "DIAG", "DIAG"]
    report = run(good, *rungs, strict=True)
    assert [result.verdict for result in report.results] == ["FAIL", "PASS", "DIAG"]
    assert report.exit_code == 1


@pytest.mark.slow
def test_lenient_forgives_nothing_but_a_slow_machine(good: RunPair, tmp_path: Path) -> None:
    rungs = (
        make_rung("A", failed("slow"), tier=DIST, domain=PHYSICAL),
        make_rung("B", failed("unequal"), tier=DIST),
    )
    exact = run(good, *rungs, lenient=True)
    assert [result.warn for result in exact.results] == [False, False]
    assert run(good, rungs[0], lenient=True).exit_code == 0
    assert exact.exit_code == 1
    loose = run(write_pair(tmp_path / "f", fidelity(), noise=(1, 2)), *rungs, lenient=True)
    assert [result.warn for result in loose.results] == [False, False]
    assert loose.exit_code == 1


@pytest.mark.slow
def test_measures_are_judged_together(good: RunPair) -> None:
    over, near = shift(0.3, 0.002), shift(0.25, 0.009)
    alone = run(good, make_rung("A", measured(over), tier=DIST))
    assert alone.of("A").verdict == "FAIL"
    assert (
        alone.of("A").reason == "KS 0.300, at most 0.20 allowed (50 values, by chance up to 0.100)"
    )
    together = run(
        good, make_rung("A", measured(over), tier=DIST), make_rung("B", measured(near), tier=DIST)
    )
    assert [result.verdict for result in together.results] == ["FAIL", "FAIL"]
    crowd = [make_rung(f"C{number}", measured(shift(0.01, 0.9)), tier=DIST) for number in range(8)]
    crowded = run(good, make_rung("A", measured(over), tier=DIST), *crowd)
    assert crowded.of("A").verdict == "SKIP"
    assert crowded.of("A").reason == (
        "50 values are too few to see a difference of 0.20, 60 would do (KS 0.300)"
    )
    assert crowded.of("C1").verdict == "PASS"


@pytest.mark.slow
def test_the_worst_measure_gives_the_verdict(good: RunPair) -> None:
    fine, unseen, over = shift(0.01, 0.9), shift(0.01, 0.9, critical=0.5), shift(0.9, 0.0001)
    for measures, verdict in (
        ((fine, unseen), "SKIP"),
        ((fine, unseen, over), "FAIL"),
        ((fine, fine), "PASS"),
    ):
        assert run(good, make_rung("A", measured(*measures), tier=DIST)).of("A").verdict == verdict


# ---- what may be compared


@pytest.mark.slow
def test_different_fingerprints_are_refused_with_the_difference(
    tmp_path: Path, judge: Judge
) -> None:
    pair = RunPair(
        write_run(tmp_path, condition(), "real"), write_run(tmp_path, condition(seed=2), "sim")
    )
    with pytest.raises(RefusedError, match="fingerprints differ") as caught:
        judge(pair)
    assert "`seed` real 1 sim 2" in str(caught.value)
    assert "hint: --force" in str(caught.value)
    assert judge(pair, force=True).notes[0].startswith("FORCED: fingerprints differ")


@pytest.mark.slow
def test_two_real_runs_are_refused(tmp_path: Path, judge: Judge) -> None:
    pair = RunPair(
        write_run(tmp_path / "a", condition(), "sim"), write_run(tmp_path / "b", condition(), "sim")
    )
    with pytest.raises(RefusedError, match="is a sim run, given as the real one"):
        judge(pair)
    assert judge(pair, force=True).of("L1").verdict == "PASS"


def test_a_directory_with_a_wrong_name_is_refused(good: RunPair, judge: Judge) -> None:
    lying = good.sim.path.rename(good.sim.path.with_name("20260101T101500Z_quick_fwdllm_n9_s1_sim"))
    with pytest.raises(RefusedError, match="says n `9`"):
        judge(RunPair(good.real, RunDir(lying)))


def test_the_real_run_comes_first(good: RunPair) -> None:
    assert pair_of(good.sim, good.real).real is good.real
    assert pair_of(good.real, good.sim).real is good.real


# ---- the window


@pytest.mark.slow
def test_the_window_has_what_both_runs_completed(good: RunPair, judge: Judge) -> None:
    Edit(good.sim).drop("agg_round", lambda record: record["at"]["cycle"] >= 7)
    Edit(good.sim).verdict(verdict="CRASH")
    window = judge(good).window
    assert (window.cycles, window.bins, window.last) == (7, 2, (0, 1))
    assert str(window) == "bins 0-1, 7 cycles"


@pytest.mark.slow
def test_an_intrusion_cuts_the_window(good: RunPair, judge: Judge) -> None:
    Edit(good.real).add(
        Intrusion(Progress(cycle=8), "lost `t3`: killed", []),
        lambda record: cycle_is(7)(record) and record["kind"] == "agg_round",
    )
    Edit(good.real).set("agg_round", cycle_is(9), model="other")
    report = judge(good)
    assert (
        str(report.window)
        == "bins 0-2, 8 cycles; cut at cycle 8 by an intrusion in real: lost `t3`: killed"
    )
    assert report.of("L1").verdict == "PASS"
    assert report.of("L1").finding.n == 8


@pytest.mark.slow
def test_max_bin_cuts_the_window(good: RunPair, judge: Judge) -> None:
    Edit(good.sim).set("agg_round", cycle_is(9), model="other")
    assert judge(good).of("L1").verdict == "FAIL"
    report = judge(good, max_bin=0)
    assert str(report.window) == "bin 0, 3 cycles"
    assert report.of("L1").verdict == "PASS"
    assert judge(good, max_bin=99).window.bins == 4


@pytest.mark.slow
def test_an_empty_window_blocks_and_is_no_success(good: RunPair, judge: Judge) -> None:
    Edit(good.sim).drop("agg_round")
    report = judge(good)
    assert report.of("L1").verdict == report.of("V1").verdict == "BLOCKED"
    assert report.of("L1").reason == "no cycle was closed in both runs"
    assert report.exit_code == 2


@pytest.mark.slow
def test_cycles_without_a_completed_bin_block_only_what_needs_bins(
    good: RunPair, judge: Judge
) -> None:
    for side in (good.real, good.sim):
        Edit(side).set("agg_round", committed=False, reason="keep")
    report = judge(good)
    assert report.of("V1").reason == "no round was completed in both runs"
    assert report.of("L1").verdict == "PASS"
    assert str(report.window) == "no completed bin, 12 cycles"
