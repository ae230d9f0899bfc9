"""The report on the terminal and as JSON.

Text from telemetry isn't interpreted as markup, and colour adds no information.
"""

import re
from collections.abc import Callable
from io import BytesIO, TextIOWrapper
from pathlib import Path

import pytest
from rich.console import Console

from flame.store.rundir import RunPair
from parity.engine import Report
from parity.reports.json_report import document
from parity.reports.printable_text import adapt_stream
from parity.reports.summary import outcome_of
from parity.reports.terminal import show
from parity.rungs import LADDER
from tests.parity.edits import Edit, cycle_is
from tests.parity.fixtures import asynchronous, condition, fidelity, write_pair, write_run
from tests.parity.printing import text

pytestmark = pytest.mark.slow

Judge = Callable[..., Report]


def line_of(report: str, name: str) -> str:
    """Return the last line that begins with a name: that of a stage or a rung."""
    return [line for line in report.splitlines() if name in line.split()[:2]][-1]


def test_an_equal_pair_takes_four_lines(good: RunPair, judge: Judge) -> None:
    report = judge(good)
    assert text(report, width=60).splitlines() == [
        "Verdict: equal, bit for bit (EQUAL)",
        "✓ Same decisions in 12 of 12 cycles. Same model, bit for bit, after every cycle.",
        "✓ Exercised: 4 rounds (1 by variance, 3 by cap), 4 evaluations, 28 suppressed resends.",
        f"{good.real.label} and {good.sim.label}",
    ]
    lines = text(report, verbose=True).splitlines()
    assert lines[0] == "fwdllm on toy, seed 1, 4 clients, rounds of 4 (exact tier)"
    assert lines[7:9] == [
        "✓ Every step replayed: 200 steps had the same effects again.",
        "✓ Simulated 50 times faster: 0.60 s instead of 30.0 s.",
    ]
    assert lines[9].startswith(f"✓ Nothing failed: {report.count('PASS')} checks passed")


def test_a_user_of_fedavg_reads_of_rounds(tmp_path: Path, judge: Judge) -> None:
    pair = write_pair(tmp_path, condition(method="local_sgd", commit=["agg_goal"]))
    told = text(judge(pair, "L1"))
    assert "Same decisions in 12 of 12 rounds" in told
    assert not re.search(r"cycle|\bbin|skipped", told)


def test_the_verbose_report_has_every_rung_with_its_code(good: RunPair, judge: Judge) -> None:
    report = judge(good)
    told = text(report, verbose=True)
    assert "clock        ✓ K1  ✓ Kl  ✓ K7  ✓ Sp  ✓ P3" in told.replace("\N{NO-BREAK SPACE}", " ")
    assert "same in both: fingerprint" in told
    for result in report.results:
        line = line_of(told, result.rung.name)
        assert line.split()[:3] == [result.verdict, result.rung.name, result.rung.id]
    passed, skipped, shown = (report.count(verdict) for verdict in ("PASS", "SKIP", "DIAG"))
    closing = told.splitlines()[-2]
    assert closing.startswith(f"{passed} passed, {skipped} skipped, {shown} only shown in")
    assert closing.endswith("window: bins 0-3, 12 cycles")


def test_a_failure_has_its_evidence_and_root_cause(good: RunPair, judge: Judge) -> None:
    Edit(good.sim).each(
        "agg_round",
        lambda record: record.update(model="[bold]x[/bold]", variance=0.25),
        cycle_is(5),
    )
    report = judge(good)
    brief, full = text(report), text(report, verbose=True)
    assert "✓ Same decisions in 12 of 12 cycles." in full
    assert "✗ The models differ after 1 of 12 cycles." in full
    assert "✗ 3 checks failed because of cohort_sequence, own_condition." in full
    assert "✗ In cycle 5, the variance of the pooled updates" in brief
    assert "2 checks fail as a result: cohort_sequence, variance" in brief
    assert "ROOT-CAUSE; exact; 1 of 12 cycles" in line_of(full, "cohort_sequence")
    assert "DOWNSTREAM of L1; dist" in line_of(full, "variance")
    assert "sim [bold]x[/bold]" in full
    assert f"3 failed, {report.count('PASS')} passed" in full


def test_different_decisions_are_not_reported_as_different_models(
    good: RunPair, judge: Judge
) -> None:
    Edit(good.sim).each("agg_round", lambda record: record.update(goal=3), cycle_is(7))
    told = text(judge(good), verbose=True)
    assert "✗ Different decisions in 1 of 12 cycles, first in cycle 7." in told
    assert "✓ Same model, bit for bit, after every cycle." in told


def test_the_report_claims_nothing_that_was_not_checked(tmp_path: Path, judge: Judge) -> None:
    pair = write_pair(tmp_path, condition(), level="commits")
    for file in (pair.real.path / "journal").glob("*.jsonl"):
        file.unlink()
    told = text(judge(pair))
    assert "Not proved: that every step can be replayed (real: no journal" in told
    assert "couldn't be judged (telemetry level `commits`)" in text(judge(pair), verbose=True)
    Edit(pair.sim).forget("agg_round", "model")
    told = text(judge(pair), verbose=True)
    assert "- Not proved: the same decisions (sim has no `agg_round.model`)" in told
    assert "- Not proved: the same model." in told
    assert outcome_of(judge(pair)) == "failed: required_fields"


def test_a_partial_comparison_is_named_as_such(good: RunPair, judge: Judge) -> None:
    report = judge(good, max_bin=1)
    assert "✓ Same decisions in the first 6 cycles; the rest isn't compared." in text(report)
    assert outcome_of(report) == "equal, bit for bit, as far as compared"


def test_skips_and_blocks_say_why(good: RunPair, judge: Judge) -> None:
    Edit(good.sim).forget("agg_eval", "loss")
    Edit(good.sim).set("agg_round", committed=False)
    report = judge(good)
    assert line_of(text(report, verbose=True), "convergence").startswith("BLOCKED")
    full = line_of(text(report, verbose=True), "convergence_loss")
    assert full.split(maxsplit=3)[3] == "no round was completed in both runs"


def test_different_machines_are_marked(good: RunPair, judge: Judge) -> None:
    Edit(good.sim).stored(lambda stored: stored["libraries"].update(numpy="1.0"))
    assert "≠ numpy 1.0, python 3.11.7, torch 2.13.0" in text(judge(good), verbose=True)


def test_a_forced_comparison_is_marked_at_both_ends_of_the_report(
    tmp_path: Path, judge: Judge
) -> None:
    pair = RunPair(
        write_run(tmp_path, condition(), "real"), write_run(tmp_path, condition(seed=2), "sim")
    )
    assert text(judge(pair, force=True)).startswith("! FORCED: fingerprints differ")
    told = text(judge(pair, force=True), verbose=True)
    assert "! FORCED: fingerprints differ" in told
    assert told.rstrip().endswith("FORCED")
    assert "`seed` real 1 sim 2" in " ".join(told.split())


def test_a_warning_is_marked(good: RunPair, judge: Judge) -> None:
    Edit(good.sim).verdict(wall_s=40.0, sim_rate=good.sim.verdict.virtual_s / 40)
    report = judge(good, lenient=True)
    assert "sim_speedup only warns: " in text(report)
    assert "ROOT-CAUSE (only warns)" in text(report, verbose=True)
    assert "(1 of the failures only warn)" in text(report, verbose=True)
    assert outcome_of(report) == outcome_of(judge(good)) == "equal, but this machine was too slow"


def test_the_fidelity_tier_claims_no_equality(tmp_path: Path, judge: Judge) -> None:
    report = judge(write_pair(tmp_path, fidelity(), noise=(1, 2)))
    brief, full = text(report), text(report, verbose=True)
    assert "(fidelity tier)" in full
    assert "- Updates count as they arrive, so cycles may differ:" in full
    assert re.search(r"✓ (\d+) of \1 statistics agree within their tolerances", brief)
    assert "bit for bit" not in brief
    assert "Why they part" not in brief
    assert "12 of 12 cycles differ (100.0 %), first at" in line_of(full, "cohort_sequence")
    assert "hint: flame replay" in full.replace("\n", " ")


def test_a_statistical_failure_is_marked(tmp_path: Path, judge: Judge) -> None:
    pair = write_pair(tmp_path, fidelity(60), noise=(1, 1))
    Edit(pair.sim).each("selection", lambda record: record["chosen"].pop())
    report = judge(pair)
    assert "ROOT-CAUSE; dist, by its statistic" in line_of(
        text(report, verbose=True), "selection_size"
    )
    assert outcome_of(report) == "failed: selection_size, selection_bias, own_condition"


def test_several_pairs_make_one_table(tmp_path: Path, judge: Judge) -> None:
    reports = [
        judge(write_pair(tmp_path, condition())),
        judge(write_pair(tmp_path, asynchronous(baseline="fedbuff"))),
    ]
    _, exercised, last, _ = text(*reports).splitlines()
    assert exercised.startswith("  ✓ Exercised: 4 rounds")
    assert last.startswith("fedbuff on toy, seed 1, 6 clients, asynchronous rounds of 3")
    assert last.rstrip().endswith("equal, bit for bit (EQUAL)")
    told = text(*reports, verbose=True)
    board = told[told.index("scoreboard") :]
    assert line_of(board, "cohort_sequence").split() == ["cohort_sequence", "(L1)", "✓", "✓"]
    passed = [str(report.count("PASS")) for report in reports]
    assert line_of(board, "passed").split() == ["passed", *passed]


def test_colour_adds_nothing(good: RunPair, judge: Judge) -> None:
    report = judge(good)
    assert "\x1b[" in text(report, force_terminal=True)
    assert "\x1b[" not in text(report)


@pytest.mark.parametrize("width", [60, 80])
def test_a_narrow_terminal_shows_everything(good: RunPair, judge: Judge, width: int) -> None:
    told = text(judge(good), width=width, verbose=True)
    assert max(map(len, told.splitlines())) <= width
    words = " ".join(told.split())
    assert all(word in words for word in ("(exact tier)", "50 times faster", "throughput"))


def test_without_unicode_symbols_are_replaced(
    good: RunPair, judge: Judge, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LC_ALL", "C")
    out = TextIOWrapper(BytesIO(), encoding="utf-8")
    adapt_stream(out)
    show(Console(file=out, width=80), [judge(good)])
    out.seek(0)
    assert "+ Same decisions in 12 of 12 cycles." in out.read()


def test_the_document_has_every_rung(good: RunPair, judge: Judge) -> None:
    Edit(good.sim).set("agg_round", cycle_is(5), model="x")
    report = judge(good)
    (pair,) = document([report])["pairs"]
    assert (pair["baseline"], pair["seed"], pair["tier"], pair["window"]["cycles"]) == (
        "fwdllm",
        1,
        "exact",
        12,
    )
    assert (pair["summary"]["fail"], pair["summary"]["blocked"], pair["summary"]["error"]) == (
        2,
        0,
        0,
    )
    assert pair["summary"] == {
        name.lower(): report.count(name)
        for name in ("PASS", "FAIL", "SKIP", "BLOCKED", "DIAG", "ERROR")
    }
    assert [rung["id"] for rung in pair["rungs"]] == [rung.id for rung in LADDER.rungs]
    found = next(rung for rung in pair["rungs"] if rung["id"] == "L1")
    assert {
        key: found[key]
        for key in ("name", "stage", "tier", "domain", "verdict", "role", "tol", "n")
    } == {
        "name": "cohort_sequence",
        "stage": 6,
        "tier": "EXACT",
        "domain": "LOGICAL",
        "verdict": "FAIL",
        "role": "ROOT-CAUSE",
        "tol": 0.0,
        "n": 12,
    }
    assert pair["title"] == "fwdllm on toy, seed 1, 4 clients, rounds of 4"
    assert pair["proved"][0] == {"text": "Same decisions in 12 of 12 cycles.", "holds": True}
    assert pair["real"]["ended"]["verdict"] == "COMPLETED"
    (good.real.path / "verdict.json").unlink()
    assert document([judge(good)])["pairs"][0]["real"]["ended"] is None
