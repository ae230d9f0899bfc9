"""Prints reports: a short one for a pair, a table for several, or every rung (`--verbose`)."""

from collections.abc import Iterator, Sequence

from rich.console import Console
from rich.text import Text

from flame.config.wording.described import describe
from parity.engine import Report
from parity.reports import brief, verbose
from parity.reports.layout import STYLES
from parity.reports.summary import outcome_of


def show(
    console: Console,
    reports: Sequence[Report],
    *,
    every_rung: bool = False,
    rungs: Sequence[str] = (),
) -> None:
    """Print the reports of pairs.

    rungs: names or codes of rungs that are explained after the report of each pair.
    """
    if len(reports) > 1 and not every_rung and not rungs:
        console.print(Text("\n").join(_table(reports)), soft_wrap=True)
        return
    for report in reports:
        if every_rung:
            console.print(verbose.render(report))
            console.print()
        else:
            brief.print_lines(console, brief.render(report))
        for result in filter(None, map(report.find, rungs)):
            console.print(verbose.explain_rung(result))
            console.print()
    if len(reports) > 1 and every_rung:
        console.print(verbose.scoreboard(reports))


def _table(reports: Sequence[Report]) -> Iterator[Text]:
    """Yield a row for each pair, and then the report of the first that fails."""
    warnings = [report.caveats for report in reports]
    common = [each for each in warnings[0] if all(each in others for others in warnings)]
    yield from (Text(f"! {each}", "yellow") for each in common)
    titles = [describe(report.pair.condition) for report in reports]
    for report, title, own in zip(reports, titles, warnings, strict=True):
        style = STYLES["PASS" if report.exit_code == 0 else "FAIL"]
        row = Text(title.ljust(max(map(len, titles)) + 2))
        row.append(f"{outcome_of(report)} ({report.verdict})", style)
        yield row.append("".join(f"  ! {each}" for each in own if each not in common), "yellow")
        yield from (Text("  ") + line for line in brief.extent(report))
    if failing := next((report for report in reports if report.exit_code), None):
        yield from (Text(), brief.render(failing))
