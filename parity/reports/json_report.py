"""The report as JSON: `flame parity --json`, and `parity.json` beside the HTML page.

`docs/reference/parity.schema.json` comes from the types below. A missing value is null, never 0.
"""

from collections.abc import Sequence
from dataclasses import asdict
from typing import Any, Literal, TypedDict, cast

import orjson
from pydantic import ConfigDict, TypeAdapter, with_config

from flame.config.wording.descriptions import describe
from flame.telemetry.records import Level
from parity.engine import Report, Result
from parity.reports.summary import outcome_of, summarize
from parity.run_pair import Run, Window
from parity.rung import Domain, Role, Tier, VerdictName
from parity.verdict import PairVerdict

SUMMARY: tuple[VerdictName, ...] = ("PASS", "FAIL", "SKIP", "BLOCKED", "DIAG", "ERROR")
CLOSED = ConfigDict(extra="forbid", strict=True)


@with_config(CLOSED)
class WindowEntry(TypedDict):
    """The part of both runs that was compared.

    bin_cycles: closed cycles of the common bins in each run.
    last: (round, bin) of the last common bin.
    cut: what made the window shorter than the runs.
    """

    cycles: int
    bins: int
    bin_cycles: dict[Literal["real", "sim"], int]
    last: tuple[int, int] | None
    cut: str | None


@with_config(CLOSED)
class EndEntry(TypedDict):
    """How a run ended."""

    verdict: str
    reason: str
    cycles: int
    commits: int
    accepts: int | None
    wall_s: float
    virtual_s: float
    sim_rate: float | None


@with_config(CLOSED)
class RunEntry(TypedDict):
    """One run. name: its directory. ended: null while it has no verdict."""

    name: str
    run: str
    run_fp: str
    condition_fp: str
    level: Level
    libraries: dict[str, str]
    ended: EndEntry | None


@with_config(CLOSED)
class RungEntry(TypedDict):
    """One rung.

    id: its short code, which stays the same when a name changes.
    by: codes of the failed rungs on which a failure rests.
    warn: whether the failure isn't enforced.
    floor: the largest difference among replicates.
    """

    id: str
    name: str
    stage: int
    tier: Tier
    domain: Domain
    verdict: VerdictName
    role: Role | None
    by: list[str]
    effect: float | None
    tol: float | None
    n: int | None
    reason: str
    detail: list[str]
    warn: bool
    floor: float | None


Summary = TypedDict(
    "Summary", {"pass": int, "fail": int, "skip": int, "blocked": int, "diag": int, "error": int}
)


@with_config(CLOSED)
class SentenceEntry(TypedDict):
    """One sentence of the summary. holds: null where it says what wasn't proved."""

    text: str
    holds: bool | None


@with_config(CLOSED)
class FloorEntry(TypedDict):
    """The replicates, and how many pairs they make."""

    runs: list[str]
    pairs: int


@with_config(CLOSED)
class PairEntry(TypedDict):
    """One pair.

    title: the condition in words.
    verdict, passed: the result, and whether it says that the runs agree.
    outcome: the result in a few words.
    proved: the sentences of the summary.
    exercised: how often each mechanism acted; null if the telemetry level doesn't record it.
    unmet: the required mechanisms that didn't act.
    notes: reservations, such as a forced comparison.
    exit: the exit code of this pair alone.
    story: null unless the released sequences part; its fields are those of
        `parity.explainer.explanation.Story`.
    gap: null unless different hosts have different results; see `parity.rounding_gaps.RoundingGap`.
    changed_code: null unless flame's or the user's code has changed since a run.
    lag: null unless the real run was too late; see `parity.explainer.lag.Lag`.
    """

    title: str
    verdict: PairVerdict
    passed: bool
    outcome: str
    proved: list[SentenceEntry]
    exercised: dict[str, int | None]
    unmet: list[str]
    baseline: str
    seed: int
    tier: Literal["exact", "fidelity"]
    window: WindowEntry
    real: RunEntry
    sim: RunEntry
    summary: Summary
    notes: list[str]
    floor: FloorEntry | None
    exit: int
    rungs: list[RungEntry]
    story: dict[str, Any] | None
    gap: dict[str, Any] | None
    changed_code: str | None
    lag: dict[str, Any] | None


@with_config(CLOSED)
class Document(TypedDict):
    """All pairs that were compared."""

    pairs: list[PairEntry]


def document(reports: Sequence[Report]) -> Document:
    """Return the reports of all pairs as plain values."""
    return {"pairs": [_pair(report) for report in reports]}


def text(reports: Sequence[Report]) -> bytes:
    """Return the document as JSON, with a newline at its end."""
    return orjson.dumps(document(reports), option=orjson.OPT_INDENT_2 | orjson.OPT_APPEND_NEWLINE)


def schema() -> str:
    """Return the JSON Schema of the document."""
    made = TypeAdapter(Document).json_schema(ref_template="#/$defs/{model}")
    made = {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "flame parity document",
        **made,
    }
    return orjson.dumps(made, option=orjson.OPT_INDENT_2 | orjson.OPT_APPEND_NEWLINE).decode()


def _pair(report: Report) -> PairEntry:
    condition = report.pair.condition
    return {
        "title": describe(condition),
        "verdict": report.verdict,
        "passed": report.verdict.passed,
        "outcome": outcome_of(report),
        "proved": [{"text": each.text, "holds": each.holds} for each in summarize(report)],
        "exercised": dict(report.exercised),
        "unmet": list(report.unmet),
        "baseline": condition.baseline,
        "seed": condition.seed,
        "tier": report.pair.tier,
        "window": _window(report.window),
        "real": _run(report.pair.real),
        "sim": _run(report.pair.sim),
        "summary": cast(Summary, {verdict.lower(): report.count(verdict) for verdict in SUMMARY}),
        "notes": report.notes,
        "floor": {"runs": list(report.floor.runs), "pairs": report.floor.pairs}
        if report.floor.runs
        else None,
        "exit": report.exit_code,
        "rungs": [_rung(result) for result in report.results],
        "gap": asdict(report.gap) if report.gap else None,
        "changed_code": report.changed_code,
        "lag": asdict(report.lag) if report.lag else None,
        "story": report.story.plain() if report.story else None,
    }


def _window(window: Window) -> WindowEntry:
    return {
        "cycles": window.cycles,
        "bins": window.bins,
        "bin_cycles": window.bin_cycles,
        "last": window.last,
        "cut": window.cut,
    }


def _run(run: Run) -> RunEntry:
    return {
        "name": run.dir.label,
        "run": run.dir.run,
        "run_fp": run.dir.run_fp,
        "condition_fp": run.dir.condition_fp,
        "level": run.dir.world.level,
        "libraries": run.dir.libraries,
        "ended": cast(EndEntry, asdict(verdict)) if (verdict := run.verdict) else None,
    }


def _rung(result: Result) -> RungEntry:
    rung, finding = result.rung, result.finding
    return {
        "id": rung.id,
        "name": rung.name,
        "stage": rung.stage,
        "tier": result.tier,
        "domain": rung.domain,
        "verdict": result.verdict,
        "role": result.role,
        "by": list(result.by),
        "effect": finding.effect,
        "tol": finding.tol,
        "n": finding.n,
        "reason": result.reason,
        "detail": list(finding.detail),
        "warn": result.warn,
        "floor": result.floor,
    }
