"""Prints reports: a short one for a pair, a table for several, every rung (`--verbose`), or the
laws of a single run.
"""

from collections import Counter
from collections.abc import Iterator, Sequence

from rich.console import Console
from rich.table import Table
from rich.text import Text

from flame.config.wording.descriptions import describe
from flame.store.rundir import RunDir
from parity.engine import Report
from parity.invariants.laws import Ruling
from parity.measures.exact_comparison import SHOWN
from parity.reports import full_report, short_report
from parity.reports.layout import STYLES, hanging, indent
from parity.reports.summary import outcome_of
from parity.single_run_checks import CheckResult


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
            console.print(full_report.render(report))
            console.print()
        else:
            short_report.print_lines(console, short_report.render(report))
        for result in filter(None, map(report.find, rungs)):
            console.print(full_report.explain_rung(result))
            console.print()
    if len(reports) > 1 and every_rung:
        console.print(full_report.scoreboard(reports))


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
        yield from (Text("  ") + line for line in short_report.extent(report))
    if failing := next((report for report in reports if report.exit_code), None):
        yield from (Text(), short_report.render(failing))


# ---- Prints which laws a single run satisfies: `flame check`, `flame parity --validate`.


MARK_STYLES = dict[str, str](STYLES.items(), SLOW="yellow")


def show_invariants(
    console: Console, run: RunDir, rulings: Sequence[Ruling], used: dict[str, list[str]]
) -> None:
    """Print the result of each law, and the policies that the run used."""
    console.print(Text("validate  ", style="bold").append(run.label, style="bold cyan"))
    grid = Table.grid(padding=(0, 2))
    for name, values in used.items():
        grid.add_row(Text(f"  {name}", style="dim"), Text(", ".join(values) or "-"))
    console.print(grid)
    console.print()
    for ruling in rulings:
        verdict = _held(ruling)
        looked = ruling.broke or _extent(ruling.result)
        label = Text(f"{verdict:7} ", MARK_STYLES[verdict]).append(f"{ruling.law.name:12}", "bold")
        text = Text(f"{ruling.law.says}  ").append(f"({looked})", "dim")
        console.print(hanging(label, text))
        remarks = [*ruling.result.faults, *ruling.result.late]
        for remark in remarks[:SHOWN]:
            console.print(indent(remark, 3))
        if len(remarks) > SHOWN:
            console.print(indent(f"and {len(remarks) - SHOWN} more", 3))
    console.print(Text(_tally(rulings)))
    console.print()


def _tally(rulings: Sequence[Ruling]) -> str:
    counts = Counter(map(_held, rulings))
    text = f"{counts['FAIL']} failed, {counts['PASS']} held, {counts['SKIP']} had nothing to check"
    if counts["ERROR"]:
        text += f", {counts['ERROR']} broke"
    if counts["SLOW"]:
        text += f", {counts['SLOW']} found only that the machine was too slow"
    return text


def _extent(result: CheckResult) -> str:
    """Say how much was checked, and what was left out."""
    if not result.n:
        return result.note or "nothing to check"
    return f"{result.n} checked" + (f"; {result.note}" if result.note else "")


def _held(ruling: Ruling) -> str:
    if ruling.broke:
        return "ERROR"
    if ruling.holds and ruling.result.late:
        return "SLOW"
    return "SKIP" if ruling.holds is None else "PASS" if ruling.holds else "FAIL"
