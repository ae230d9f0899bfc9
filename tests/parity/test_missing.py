"""A missing field is named and breaks no rung.

The rung `required_fields` fails if the run must have the field, and rungs that need it are skipped.
"""

from collections.abc import Callable
from pathlib import Path

import pytest

from flame.errors import TelemetryError
from flame.store.rundir import RunPair
from flame.telemetry.columns import columns
from parity.engine import Report
from parity.run_pair import CLOCK, SIDES, kinds_of
from parity.rungs import LADDER
from parity.rungs.preconditions import REQUIRED
from tests.parity.edits import Edit
from tests.parity.fixtures import away, condition, fidelity, guided, write_pair

Judge = Callable[..., Report]
SCORES = "selection.scores"
"""Only a selector that scores writes them; the good pair's doesn't."""
REAL_ONLY = (
    "agg_round.lag_s",
    "agg_round.phases",
    "agg_round.wall_s",
    "lateness.id",
    "lateness.late_s",
)


def needed(side: str, needs: tuple[str, ...]) -> set[str]:
    """Return the fields that the needs of a rung require of this run."""
    clock = {CLOCK: "agg_round.wall_s" if side == "real" else "agg_round.vclock_ns"}
    asked = (need.rpartition(":")[2] for need in needs if need.partition(":")[0] in (side, need))
    return {clock.get(field, field) for field in asked}


NEEDS = {
    (side, field) for rung in LADDER.rungs for side in SIDES for field in needed(side, rung.needs)
}
MUST = {need.field for need in REQUIRED}
FIELDS = MUST | {field for _, field in NEEDS if not field.startswith("verdict.")}
ABSENCES = [
    (kind, column.name)
    for kind in ("withheld", "abandoned")
    for column in columns(kind)
    if column.path[0] == "record"
]
"""What rungs read beyond their needs, of clients that are away."""


def forget(edit: Edit, field: str) -> None:
    kind, _, name = field.partition(".")
    path = next(column.path for column in columns(kind) if column.name == name)
    edit.each(kind, lambda record: (record["at"] if "at" in path else record).pop(path[-1], None))


@pytest.mark.slow
@pytest.mark.parametrize("field", sorted(FIELDS - {SCORES}))
def test_a_missing_field_is_named(field: str, good: RunPair, judge: Judge) -> None:
    side = "real" if field in REAL_ONLY else "sim"
    forget(Edit(getattr(good, side)), field)
    kind = field.partition(".")[0]
    report = judge(
        good,
        *(
            rung.id
            for rung in LADDER.rungs
            if kind in {"agg_round", *kinds_of(rung.needs), *rung.reads}
        ),
    )
    assert report.count("ERROR") == 0, [
        result.reason for result in report.results if result.verdict == "ERROR"
    ]
    assert report.exit_code != 0
    for result in report.results:
        if field in needed(side, result.rung.needs) and result.verdict != "BLOCKED":
            assert result.verdict == "SKIP"
            assert f"{side} has no `{field}`" in result.reason or not result.finding.applies
    if field in MUST:
        assert f"`{field}` is required" in " ".join(
            [report.of("TC1").reason, *report.of("TC1").finding.detail]
        )


@pytest.mark.slow
@pytest.mark.parametrize(("side", "field"), sorted(need for need in NEEDS if "verdict." in need[1]))
def test_a_missing_field_of_the_verdict_is_named_or_refused(
    side: str, field: str, good: RunPair, judge: Judge
) -> None:
    name = field.partition(".")[2]
    Edit(getattr(good, side)).rewrite("verdict.json", lambda stored: stored.pop(name))
    if name in ("verdict", "reason"):
        with pytest.raises(TelemetryError, match=f"verdict.json.*{name}"):
            judge(good)
        return
    report = judge(good)
    assert report.count("ERROR") == 0
    assert "PASS" not in {
        result.verdict for result in report.results if field in needed(side, result.rung.needs)
    }


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "name"), ABSENCES)
def test_fields_about_absences_may_be_missing(
    kind: str, name: str, tmp_path: Path, judge: Judge
) -> None:
    pair = write_pair(tmp_path, away(12))
    for run in (pair.real, pair.sim):
        forget(Edit(run), f"{kind}.{name}")
    report = judge(pair, *(rung.id for rung in LADDER.rungs if kind in rung.reads))
    assert report.count("ERROR") == 0, [
        (result.rung.id, result.reason) for result in report.results if result.verdict == "ERROR"
    ]


def test_missing_scores_of_a_scoring_selector_fail(tmp_path: Path, judge: Judge) -> None:
    pair = write_pair(tmp_path, guided())
    forget(Edit(pair.real), SCORES)
    report = judge(pair, "TC1", "Sd")
    assert "`selection.scores` is required" in report.of("TC1").reason
    assert report.of("Sd").reason == "real has no `selection.scores`"


@pytest.mark.slow
@pytest.mark.parametrize("made", [condition, lambda: fidelity(120)])
@pytest.mark.parametrize(("name", "rung"), [("score", "C1"), ("loss", "C2")])
@pytest.mark.parametrize("every", [1, 3])
def test_an_evaluation_that_is_not_finite_equals_only_another(
    made, name, rung, every, tmp_path, judge
):
    pair = write_pair(tmp_path, made())
    for run, verdict in ((pair.sim, "FAIL"), (pair.real, "PASS")):
        Edit(run).set("agg_eval", lambda record: record["version"] % every == 0, **{name: None})
        assert judge(pair, "TC1", rung).of(rung).verdict == verdict
