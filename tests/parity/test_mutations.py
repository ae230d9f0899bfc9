"""Equal pairs pass. A pair with one fault fails, and the right rung is the root cause."""

from collections.abc import Callable
from itertools import cycle
from pathlib import Path

import pytest

from flame.config import Condition
from parity.engine import Report
from parity.rounding_gaps import COMPUTED
from parity.rung import DIAG, DIST, LOGICAL
from parity.rungs import LADDER
from tests.parity.edits import Edit
from tests.parity.mutations import ASYNC, AWAY, ELSEWHERE, GUIDED, METHODS, MUTATIONS, SHIFTS, Spoil
from tests.parity.pairs import Pairs

pytestmark = pytest.mark.slow

Judge = Callable[..., Report]
RUNGS = {rung.id: rung for rung in LADDER.rungs}
SHOWN = {"K3a", "Wd", "Aa", "F", "Sx", "Tph"}
"""Rungs that have no opinion, only a number."""


@pytest.fixture(scope="session")
def pairs(tmp_path_factory: pytest.TempPathFactory) -> Pairs:
    return Pairs(tmp_path_factory.mktemp("pairs"))


def test_every_rung_passes_on_equal_pairs(pairs: Pairs, tmp_path: Path, judge: Judge) -> None:
    seen: dict[str, set[str]] = {rung: set() for rung in RUNGS}
    for number, condition in enumerate([*METHODS.values(), ASYNC, GUIDED, AWAY]):
        for result in judge(pairs.copy(condition, tmp_path / str(number)), strict=True).results:
            assert result.verdict in ("PASS", "SKIP", "DIAG"), (
                condition.method.type,
                result.rung.id,
                result.reason,
            )
            seen[result.rung.id].add(result.verdict)
            assert result.verdict != "DIAG" or result.finding.effect is not None
    assert {rung for rung, verdicts in seen.items() if "PASS" not in verdicts} == SHOWN
    assert {rung for rung, verdicts in seen.items() if "DIAG" in verdicts} == SHOWN


CASES: list[tuple[str, str, Spoil, Condition]] = [
    # The methods take turns. Only with forward gradients must all of several rungs fail.
    *(
        (name, fails, spoil, METHODS["forward_gradient"] if " " in fails else condition)
        for (name, (fails, spoil)), condition in zip(MUTATIONS.items(), cycle(METHODS.values()))
    ),
    *((name, *case) for name, case in ELSEWHERE.items()),
]


@pytest.mark.parametrize(
    ("fails", "spoil", "condition"),
    [case[1:] for case in CASES],
    ids=[f"{name}, {condition.method.type}" for name, _, _, condition in CASES],
)
@pytest.mark.release
def test_the_matching_rung_is_the_root_cause(
    fails: str, spoil: Spoil, condition: Condition, pairs: Pairs, tmp_path: Path, judge: Judge
) -> None:
    root, *others = fails.split()
    pair = pairs.copy(condition, tmp_path)
    spoil(pair)
    local = condition.method.type != "forward_gradient"
    ladder = (
        (*LADDER.upstream(root), root, *others) if local else ()
    )  # these bear on the root cause; all rungs would take long
    report = judge(pair, *ladder, strict=any(RUNGS[rung].tier == DIAG for rung in (root, *others)))
    assert report.exit_code == 1
    blamed = [
        (result.rung.id, result.reason) for result in report.results if result.role == "ROOT-CAUSE"
    ]
    assert blamed[0][0] == root, blamed
    verdicts = {rung: report.of(rung).verdict for rung in others}
    assert set(verdicts.values()) <= ({"FAIL", "SKIP"} if local else {"FAIL"}), verdicts
    if condition.tier == "exact" and root in COMPUTED:  # no other rung is ever excused
        Edit(pair.sim).set("run_meta", processor="another")
        assert judge(pair, root, "L1", strict=True).verdict == "DIFFERENT"


@pytest.mark.parametrize("rung", SHIFTS)
@pytest.mark.release
def test_a_statistic_passes_for_equal_distributions_and_fails_for_others(
    rung: str, pairs: Pairs, tmp_path: Path, judge: Judge
) -> None:
    condition, spoil = SHIFTS[rung]
    pair = pairs.copy(condition, tmp_path)
    before = judge(pair, rung).of(rung)
    assert before.verdict == "PASS", before.reason
    spoil(pair)
    after = judge(pair, rung).of(rung)
    assert after.verdict == "FAIL", after.reason
    assert "by chance up to" in after.reason or not after.finding.measures


def test_every_rung_has_a_fault_that_it_finds() -> None:
    assert {rung for _, fails, _, _ in CASES for rung in fails.split()} == RUNGS.keys() - SHOWN
    assert SHIFTS.keys() == {
        rung.id for rung in LADDER.rungs if rung.tier == DIST and rung.domain == LOGICAL
    }
