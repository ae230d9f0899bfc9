"""`flame diff RUN RUN`: shows where two runs first differ, and why. One of them may be a pin.

Exit code 0: the runs are equal. 1: they differ. 2: there is nothing to compare.
"""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from itertools import zip_longest
from pathlib import Path
from pkgutil import resolve_name

import orjson
from rich.console import Console
from rich.table import Table
from rich.text import Text

from flame.errors import ConfigError
from flame.store.rundir import RunDir
from parity.derived.journal_replay import allow_training
from parity.derived.server_input_sequence import ReleasedRow, View
from parity.engine import pair_of
from parity.explainer.causes import Case
from parity.explainer.difference_search import case_of, story_of
from parity.explainer.explanation import Story
from parity.explainer.pin_difference import pin_difference
from parity.pin import COLUMNS, TIMES, read_pin
from parity.reports.full_report import story_lines
from parity.reports.layout import console, hanging
from parity.run_pair import Pair, Run


@dataclass(frozen=True, slots=True)
class DiffOptions:
    """The options of `flame diff`."""

    logical: bool
    all: bool
    around: int
    json: bool


def main(argv: Sequence[str] | None = None) -> int:
    """Run `flame diff` with these arguments. Returns the exit code."""
    return int(resolve_name("flame.cli.entry:call")("diff", argv))


def show_diff(paths: Sequence[Path], options: DiffOptions) -> int:
    """Compare two runs. Returns the exit code. Raises TelemetryError."""
    if any(path.is_file() for path in paths):
        pin, run = sorted(paths, key=Path.is_file, reverse=True)
        return _show_pin(pin, run, options)
    runs = pair_of(*map(RunDir, paths))
    pair = Pair(Run("real", runs.real), Run("sim", runs.sim))
    case = case_of(pair, logical=options.logical)
    if case.parting is not None and allow_training(pair):
        case = case_of(pair, logical=options.logical)
    story = story_of(case)
    if options.json:
        print(orjson.dumps(story.plain() if story else None, option=orjson.OPT_INDENT_2).decode())
    else:
        _show(console(), case, story, options)
    return 1 if story else 0


def _show_pin(pin: Path, run: Path, options: DiffOptions) -> int:
    if run.is_file():
        raise ConfigError("two files can't be compared", "give a run's folder for one of them")
    lines, opened = read_pin(pin), RunDir(run)
    pinned = Run(opened.world.kind, opened)
    columns = [name for name in COLUMNS if not (options.logical and name in TIMES)]
    found = pin_difference(lines, pinned, columns=columns)
    if options.json:
        print(orjson.dumps(found and {"first": asdict(found)}, option=orjson.OPT_INDENT_2).decode())
    else:
        same = f"equal: {len(lines) - 1} {pinned.word}s, with the numbers up to rounding"
        for line in found.lines() if found else [same]:
            console().print(Text(line), soft_wrap=True)
    return 1 if found else 0


def _show(out: Console, case: Case, story: Story | None, options: DiffOptions) -> None:
    view, sequences = case.view, case.sequences
    out.print(Text("diff  ", style="bold").append(_describe(view, options.logical), style="dim"))
    for name, run, sequence in zip(case.names, case.pair.runs, sequences, strict=True):
        out.print(hanging(Text(f"{name:6}"), f"{run.dir.label}  {len(sequence.rows)} rows", 2))
        if sequence.note is not None:
            out.print(
                Text(
                    f"! {sequence.note}, so its updates are read from the telemetry",
                    style="bold yellow",
                ),
                soft_wrap=True,
            )
    if (table := _table(case, options)).row_count:
        out.print()
        out.print(table)
    if story is None:
        followed = (
            "" if any(sequence.note for sequence in sequences) else ", and what followed from each"
        )
        out.print(Text(f"equal: {len(sequences[0].rows)} rows{followed}", style="green"))
        return
    for line in story_lines(story):
        out.print(line)


def _describe(view: View, logical: bool) -> str:
    if logical:
        return "without the clock"
    return (
        "times are shown, but not compared, because they are measured in arrival order"
        if view.logical
        else "simulated times included"
    )


def _table(case: Case, options: DiffOptions) -> Table:
    """Return the rows side by side. `=`: equal. `≠`: different. `→`: equal with other effects."""
    table = Table(box=None, padding=(0, 2, 0, 0))
    for title, justify in (
        ("row", "right"),
        (case.pair.word, "right"),
        (case.names[0], "left"),
        ("", "left"),
        (case.names[1], "left"),
    ):
        table.add_column(title, justify=justify, overflow="fold")  # type: ignore[arg-type]
    parted = case.parting.index if case.parting else None
    for number, (real, sim) in enumerate(
        zip_longest(*(sequence.rows for sequence in case.sequences))
    ):
        if options.all or (parted is not None and abs(number - parted) <= options.around):
            mark = _mark(case, number, real, sim)
            one, two = (_text(row, options.logical) for row in (real, sim))
            table.add_row(
                str(number),
                case.pair.name_of((real or sim).cycle).split()[-1],
                one,
                mark,
                two,
                style="" if mark == "=" else "bold",
            )
    return table


def _mark(case: Case, number: int, real: ReleasedRow | None, sim: ReleasedRow | None) -> str:
    if case.parting and (case.parting.index, case.parting.what) == (number, "effects"):
        return "→"
    return "=" if real and sim and case.view.same_row(real, sim) else "≠"


def _text(row: ReleasedRow | None, logical: bool) -> str:
    if row is None:
        return "-"
    step = "" if row.step is None else f"  step {row.step}"
    return f"{row.name if logical else row}{step}"
