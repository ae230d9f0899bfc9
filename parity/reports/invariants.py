"""Prints which laws a single run satisfies: `flame check`, `flame parity --validate`."""

from collections import Counter
from collections.abc import Sequence

from rich.console import Console
from rich.table import Table
from rich.text import Text

from flame.store.rundir import RunDir
from parity.invariants.check import Ruling
from parity.reports.layout import STYLES, hanging, indent
from parity.single import SHOWN, CheckResult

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
