"""The reports of pairs as the portal shows them.

The page only arranges what is said here: words, signs and a few numbers to draw.
"""

from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np

from parity.engine import Report, Result
from parity.plot_data import SampleExhibit, SequenceExhibit
from parity.reports.layout import COUNTED, LETTERS, VERDICTS
from parity.reports.summary import mark_of, outcome_of, summarize
from parity.rung import STAGES, VerdictName, headline

DRAWN = 120
"""Points of a curve, and cells of a sequence."""

Plain = dict[str, Any]


def card_of(reports: Sequence[Report], refused: Sequence[str] = ()) -> Plain:
    """Return the reports as plain values."""
    return {"pairs": [_pair(report) for report in reports], "refused": [*refused]}


def _pair(report: Report) -> Plain:
    said, *rest = outcome_of(report).split("; ")
    sentences = [(VERDICTS[each.holds], each.text) for each in summarize(report)]
    return {
        "runs": [run.dir.label for run in report.pair.runs],
        "verdict": report.verdict,
        "outcome": _marked(mark_of(report), said[0].upper() + said[1:]),
        "more": rest,
        "proved": [_marked(verdict, words) for verdict, words in sentences],
        "notes": report.caveats,
        "story": report.story and {"cycle": report.story.cycle, "lines": report.story.lines()},
        "stages": [
            stage for number, name in STAGES.items() if (stage := _stage(report, number, name))
        ],
    }


def _stage(report: Report, number: int, name: str) -> Plain | None:
    results = [result for result in report.results if result.rung.stage == number]
    verdicts = [result.verdict for result in results]
    counts = [
        _marked(verdict, f"{verdicts.count(verdict)} {word}")
        for verdict, word in COUNTED
        if verdict in verdicts
    ]
    failed = "FAIL" in verdicts or "ERROR" in verdicts
    rungs = [_rung(result) for result in results]
    return {"name": name, "counts": counts, "open": failed, "rungs": rungs} if rungs else None


def _rung(result: Result) -> Plain:
    finding = result.finding
    exhibit = finding.exhibit
    if exhibit is None and finding.measures:
        exhibit = headline(finding.measures).samples
    return {
        "name": result.rung.name,
        "mark": _marked(result.verdict, ""),
        "reason": result.reason or finding.reason,
        "about": result.rung.paragraphs,
        "detail": "\n".join(finding.detail),
        "numbers": " · ".join(_numbers(result)),
        "open": result.role == "ROOT-CAUSE",
        "evidence": _evidence(exhibit),
    }


def _numbers(result: Result) -> Iterator[str]:
    yield f"code {result.rung.id}"
    finding = result.finding
    measured = {"difference": finding.effect, "tolerance": finding.tol, "n": finding.n}
    yield from (f"{name} {value:.4g}" for name, value in measured.items() if value is not None)
    if result.by:
        yield f"follows from {', '.join(result.by)}"


def _marked(verdict: VerdictName, words: str) -> Plain:
    return {"kind": verdict.lower(), "text": f"{LETTERS[verdict]} {words}".strip()}


def _evidence(exhibit: object) -> Plain | None:
    """Return what a rung compared, shortened; None where there is nothing to draw."""
    match exhibit:
        case SampleExhibit(real=real, sim=sim, aligned=aligned):
            curves = [_curve(np.asarray(side), aligned) for side in (real, sim)]
            return {"title": "values" if aligned else "share of values up to x", "curves": curves}
        case SequenceExhibit(what=what, parted=parted) if len(parted):
            cells = np.array_split(np.array(parted, bool), min(DRAWN, len(parted)))
            return {"title": what, "parted": [bool(cell.any()) for cell in cells]}
    return None


def _curve(values: Any, aligned: bool) -> list[list[float]]:
    """Return [xs, ys]: the values in their order, or how many are at or below each value."""
    if not aligned:
        values = np.sort(values)
    places = np.unique(np.linspace(0, values.size - 1, min(DRAWN, values.size)).astype(int))
    chosen = [float(f"{value:.4g}") for value in values[places]]
    if aligned:
        return [places.tolist(), chosen]
    return [chosen, [float(f"{(place + 1) / values.size:.4g}") for place in places]]
