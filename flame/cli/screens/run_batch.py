"""Shows how the runs of a plan go, and makes and compares its pairs.

A run that ends badly doesn't stop the others; an interrupted one does. A table at the end shows how
each ended.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from math import exp, sqrt
from pathlib import Path
from statistics import fmean
from typing import TYPE_CHECKING, Any, TextIO, cast

from rich.console import Console
from rich.table import Table
from rich.text import Text

from flame.analysis.directional_derivative_errors import (
    replaces_central_differences,
    slope_differences,
)
from flame.analysis.run_reader import open_run
from flame.analysis.tables.paper_table import number_text
from flame.cli import consoles
from flame.cli.consoles import table
from flame.cli.debugger import display
from flame.cli.screens import after_run_hooks
from flame.cli.screens.confirmation import MakingFlags
from flame.cli.screens.run_progress import Live, Plain, Printed, progress
from flame.config.condition import Condition
from flame.config.stop_rules import STOPPED_EARLY
from flame.config.wording.terms import is_in_rounds
from flame.config.world import World
from flame.cumulative_costs import JOULES, SECONDS, Scale
from flame.errors import TelemetryError
from flame.launch.pair import Runner, compare, run_both
from flame.launch.preflight.run_plan import RunPlan
from flame.launch.results.export_command import server_model_caveat
from flame.launch.results.generated_answers import open_models
from flame.launch.results.progress_text import Applies
from flame.launch.run import Run, RunJob
from flame.launch.twin import twin
from flame.store.rundir import GOOD, RunDir
from flame.system.tracebacks import debugger_has_quit
from flame.tasks import Generative, Task

if TYPE_CHECKING:
    from parity.engine import Report

NUMBERS = ("cycles", "commits", "score", "held_out", "time", "energy", "wall")
SPARE = ("commits", "wall", "cycles", "seed", "score")
SPARE_IN_ROUNDS = ("wall", "commits", "seed", "score")
"""Columns to drop on a narrow terminal, in this order."""


@dataclass(slots=True)
class BatchOutcome:
    """How one run ended.

    run: None if it failed before it could write a verdict; `broke` then has the error.
    held_out: last mean score of the clients' models on the samples that they keep aside.
    scored_round: the round of `score`, if that isn't the last; else 0.
    """

    condition: Condition
    world: World
    run: Run | None = None
    broke: str = ""
    score: float | None = None
    held_out: float | None = None
    is_twin: bool = False
    score_name: str = ""
    scored_round: int = 0

    @property
    def verdict(self) -> str:
        return self.run.verdict if self.run else "CRASH"

    @property
    def well(self) -> bool:
        """Whether the run ended as it should."""
        return self.verdict in GOOD and not self.broke

    def take(self, run: Run, shown: Live | Plain | None, *, may_be_kept: bool = False) -> None:
        """Keep a run that has ended, with its table's scores. An earlier run has shown none."""
        self.run, condition, task = run, self.condition, self.condition.task
        if shown is not None:
            self.score, self.score_name = shown.state.score, shown.state.score_name
        may_be_early = condition.eval.every > 1 or condition.eval.final or not self.well
        has_tests = isinstance(task, Task) and type(task).client_test is not Task.client_test
        has_others = condition.eval.held_out or has_tests or condition.has_personal_scores
        if may_be_early or has_others or (may_be_kept and self.score is None):
            with suppress(TelemetryError):  # a crash may have cut its records
                opened = open_run(RunDir(run.path), wants_costs=False)
                self.score, self.held_out = opened.cell("score"), opened.cell("held_out")
                self.score_name, unscored = opened.score_name, opened.observed.unscored_rounds
                self.scored_round = unscored and run.commits - unscored

    def fail(self, error: str) -> None:
        self.broke = error
        consoles.err().print(Text("  CRASH ", "bold red").append(error, "default"))


@dataclass(slots=True)
class BatchPair:
    """The runs of one condition, and their comparison.

    why: why they weren't compared.
    """

    ends: list[BatchOutcome]
    report: "Report | None" = None
    why: str = ""

    @property
    def well(self) -> bool:
        """Whether the runs ended well and, if they were compared, agree."""
        return all(end.well for end in self.ends) and (
            self.report.exit_code == 0 if self.report else not self.why
        )


def show_ending(pairs: list[BatchPair], planned: int, flags: MakingFlags, out: Console) -> bool:
    """Print the table, and run the hooks. Returns whether all of so many runs went well."""
    err, after, going_on = consoles.err(), flags.after, flags.going_on
    if pairs:
        out.print(closing_table(pairs, out))
    ends = [end for pair in pairs for end in pair.ends]
    show_slope_differences((end.run.path for end in ends if end.run and end.well), out)
    left = planned - sum(min(len(pair.ends), 2) for pair in pairs)
    has_failed_pair = any(pair.why for pair in pairs)  # which may lack its second run
    if left and (not has_failed_pair or any(end.verdict == "INTERRUPTED" for end in ends)):
        runs_were = "one run was" if left == 1 else f"{left} runs were"
        err.print(Text(f"  interrupted: {runs_were} not started", "yellow"))
    if going_on and (left or any(end.verdict in ("INTERRUPTED", "WALL_CEILING") for end in ends)):
        err.out(f"to go on: {going_on}", highlight=False)  # on one line, so that it can be pasted
    paths = [end.run.path for end in ends if end.run and not end.is_twin]
    return after_run_hooks.carry_out(after, paths, out) and not left and all(p.well for p in pairs)


class _Labelled(Plain):
    """Lines of progress that say which of several runs they are about."""

    def __init__(self, condition: Condition, printed: Printed) -> None:
        super().__init__(condition.stop, cast(TextIO, consoles.err().file))
        self.applies, self.subject, self.printed = Applies.to(condition), _label(condition), printed

    def _line(self, text: str) -> None:
        super()._line(f"{self.subject}: {text}")


def _label(condition: Condition) -> str:
    return f"{condition.name}, seed {condition.seed}"


def display_among(
    condition: Condition, printed: Printed, planned: Sequence[Condition], *, is_alone: bool
) -> Live | Plain:
    """Return the display for one run of a command. is_alone: no other goes on beside it."""
    if not (is_alone or consoles.err().is_terminal):
        return _Labelled(condition, printed)
    shown = display(condition)
    shown.subject, shown.printed = _label(condition), printed
    number = 1 + [*map(id, planned)].index(id(condition))
    shown.title = shown.subject + (f" ({number} of {len(planned)})" if len(planned) > 1 else "")
    return shown


def make_pairs(plan: RunPlan, flags: MakingFlags, out: Console) -> bool:
    """Run each condition in both worlds, and compare the runs. Returns whether all went well."""
    from parity.reports.short_report import extent, print_lines  # a simulation doesn't load parity

    assert plan.sim is not None
    assert plan.real is not None
    pairs, are_many = list[BatchPair](), len(plan.conditions) > 1
    options = {"lenient": flags.lenient, "require": flags.require}
    for condition in plan.conditions:
        runner = _ShownRunner(plan, flags.printed)
        pairs.append(pair := BatchPair(runner.ends))
        try:
            sim, real = run_both(condition, plan.sim, plan.real, runner)
            if "parity" in flags.after:
                pair.report = _compare(real.path, sim.path, out, is_one_of_many=are_many, **options)
        except _Interrupted:
            break
        except Exception as error:  # an error in one run or comparison must not stop the others
            pair.why = f"not compared: {type(error).__name__}: {error}"
            out.print(Text(pair.why, "bold red"))
        if runner.is_interrupted:
            break
        if pair.ends and (first := pair.ends[0]).run and first.well:
            show_answers(first.run.path, condition, out)
    if are_many:  # a single pair has printed its report
        for report in (pair.report for pair in pairs if pair.report):
            for line in extent(report):
                print_lines(out, Text(f"{_label(report.pair.condition)}: ") + line)
    return show_ending(pairs, 2 * len(plan.conditions), flags, out)


class _Interrupted(Exception):
    """The run before was interrupted, so no other one is started."""


class _ShownRunner(Runner):
    """Shows the progress of the runs of one condition, and keeps how they ended."""

    def __init__(self, plan: RunPlan, printed: Printed) -> None:
        super().__init__(plan.runs, plan.run_set)
        self._plan, self._printed = plan, printed
        self.ends: list[BatchOutcome] = []

    @property
    def is_interrupted(self) -> bool:
        has_quit = any(
            debugger_has_quit(end.run.reason if end.run else end.broke) for end in self.ends
        )
        return has_quit or any(end.verdict == "INTERRUPTED" for end in self.ends)

    def run(self, condition: Condition, world: World) -> Run:
        plan = self._plan
        job = RunJob(condition, world, plan.run_set, plan.runs, plan.resume, plan.rerun_outdated)
        return self._show(BatchOutcome(condition, world), job.make)

    def twin(self, real: Run, world: World) -> Run:
        end = BatchOutcome(self.ends[-1].condition, world, is_twin=True)
        return self._show(end, partial(twin, real.path, world))

    def _show(self, end: BatchOutcome, start: Callable[..., Run]) -> Run:
        if self.is_interrupted:
            raise _Interrupted
        self.ends.append(end)
        try:
            with closing(
                display_among(end.condition, self._printed, self._plan.conditions, is_alone=True)
            ) as shown:
                ended = start(ui=shown)
            end.take(ended, shown, may_be_kept=self._plan.resume)
        except Exception as error:
            end.fail(f"{type(error).__name__}: {error}")
            raise
        return ended


def compare_with_twin(real: Path, device: str | None) -> "Report":
    """Simulate the twin of a real run, and print their comparison. Raises ConfigError."""
    with closing(progress(RunDir(real).condition)) as shown:
        simulated = twin(real, ui=shown, device=device)
    return _compare(real, simulated.path, consoles.out())


def _compare(
    real: Path, sim: Path, out: Console, *, is_one_of_many: bool = False, **options: Any
) -> "Report":
    from parity.engine import Options
    from parity.reports.short_report import print_lines, render

    report = compare(real, sim, Options(**options))
    if report.exit_code or not is_one_of_many:  # else the closing table says it
        print_lines(out, render(report))
    return report


def closing_table(pairs: list[BatchPair], console: Console) -> Table:
    """Return a table with one row per run."""
    ends = [end for pair in pairs for end in pair.ends]
    rows = []
    for pair in pairs:
        rows += [_cells(end) for end in pair.ends]
        if pair.ends and (pair.report or pair.why):
            rows[-1]["parity"] = _scoreboard(pair)
    amounts = {
        "time": _in_one_unit([end.run.virtual_s if end.run else None for end in ends], SECONDS),
        "wall": _in_one_unit([end.run.wall_s if end.run else None for end in ends], SECONDS),
        "energy": _in_one_unit([*map(_joules, ends)], JOULES),
    }
    for title, column in amounts.items():
        for row, cell in zip(rows, column, strict=True):
            row.update({title: cell} if cell else {})
    titles = ["baseline", "seed", "world", "verdict", *NUMBERS, "reason", "parity"]
    names = {end.score_name for end in ends if end.score is not None}
    shown = {"score": names.pop() or "score"} if len(names) == 1 else {}
    shown |= {"world": "mode", "wall": "wall time"}
    shown |= {"time": "simulated time" if console.width >= 80 else "time"}
    if all(is_in_rounds(end.condition) for end in ends):
        shown |= {"commits": "rounds"}
        titles.remove("cycles")
    titles = [title for title in titles if any(title in row for row in rows)]
    cells = [[row.get(title, "-" if title in NUMBERS else "") for title in titles] for row in rows]
    folded = "parity" if "parity" in titles else "reason"
    spare = SPARE if "cycles" in titles else SPARE_IN_ROUNDS
    return table(console, titles, cells, spare, NUMBERS, folded=folded, shown=shown)


def _cells(end: BatchOutcome) -> dict[str, Text | str]:
    cells: dict[str, Text | str] = {
        "baseline": end.condition.name,
        "seed": str(end.condition.seed),
        "world": "twin" if end.is_twin else end.world.kind,
        "verdict": Text(end.verdict, "green" if end.well else "bold red"),
    }
    if (run := end.run) is None:
        return cells
    if run.verdict == STOPPED_EARLY:
        cells["reason"] = Text(run.reason)
    if end.held_out is not None:
        cells["held_out"] = _score(end.held_out)
    is_early = end.scored_round and end.score is not None
    word = "round" if is_in_rounds(end.condition) else "commit"
    return cells | {
        "cycles": str(run.cycles),
        "commits": str(run.commits),
        "score": _score(end.score) + (f" ({word} {end.scored_round})" if is_early else ""),
    }


def _joules(end: BatchOutcome) -> float | None:
    is_modelled = end.condition.hardware or end.condition.system_model
    if end.run is None or not (is_modelled and end.well):
        return None
    joules = end.run.frame("agg_round")["joules"]
    return None if joules.has_nulls() else float(joules.sum())


def _in_one_unit(values: Sequence[float | None], units: Sequence[Scale]) -> list[str | None]:
    """Format a column in the unit that suits its smallest value."""
    least = min(filter(None, values), default=0.0)
    size, unit = next((each for each in reversed(units) if least >= 2 * each[0]), units[0])
    decimals = 1 if unit == "s" or least >= 10 * size else 3 if least < size else 2
    return [None if each is None else f"{each / size:,.{decimals}f} {unit}" for each in values]


def _score(value: float | None) -> str:
    return "-" if value is None else number_text(value, 3)


def _scoreboard(pair: BatchPair) -> Text:
    """The result in words, such as `equal, bit for bit`."""
    if pair.report is None:
        return Text(pair.why.partition("\n")[0], "bold red")
    from parity.reports.summary import outcome_of

    return Text(outcome_of(pair.report), "green" if pair.report.exit_code == 0 else "bold red")


# ---- Says after a run how far its slopes were from central differences.


def show_slope_differences(paths: Iterable[Path], out: Console) -> None:
    """Print a line for each baseline and world whose runs took slopes from the gradient."""
    groups = defaultdict[str, list[RunDir]](list)
    for run in map(RunDir, paths):
        if replaces_central_differences(run.inherited):
            groups[f"{run.condition.baseline}, {run.world.kind}"].append(run)
    for name, runs in groups.items():
        out.print(f"{name}: {_describe(runs)}")


def _describe(runs: Sequence[RunDir]) -> str:
    if any(run.world.level != "full" for run in runs):
        return "only `--level full` records how far slopes are from central differences"
    differences = [difference for run in runs for difference in slope_differences(run)]
    if not differences:
        return "no slope was compared with a central difference; see `estimator.compare_every`"
    typical = sqrt(fmean(difference * difference for difference in differences))
    return (
        f"slopes differ from central differences by {typical:.2%} of the gradient's norm"
        f" (rms of {len(differences)}; at most {max(differences):.2%})"
    )


# ---- Shows what a generative model answers before and after a run.


LONGEST = 400
"""Characters of a text on the screen."""


def show_answers(path: Path, condition: Condition, out: Console) -> None:
    """Print loss and answers before and after a run, if its task is generative."""
    if not isinstance(condition.task, Generative) or not condition.task.shown:
        return
    out.print(Text(f"\n{_label(condition)}", "bold"))
    if caveat := server_model_caveat(path):
        out.print(Text(caveat, "yellow"))
    try:
        out.print(_table(path, condition.task.shown, bool(condition.eval.every)), Text())
    except Exception as error:  # the run is complete, and others may follow
        out.print(Text(f"no answers: {type(error).__name__}: {error}", "bold red"))


def _table(path: Path, count: int, evaluates: bool) -> Table:
    task, models = open_models(path, RunDir(path).world.device)
    grid = Table.grid(padding=(0, 2))
    grid.add_column(style="dim", no_wrap=True)
    grid.add_column(overflow="fold")
    for name, weights in models.items() if evaluates else ():
        loss = task.evaluate(weights).loss
        grid.add_row(name, f"test loss {loss:.3f} by token, perplexity {exp(min(loss, 700)):.4g}")
    for row in task.answers(count, **models):
        grid.add_row()
        for name, text in row.items():
            grid.add_row(name, Text(_one_line(text)))
    return grid


def _one_line(text: str) -> str:
    """Neither data nor a model may send control codes to the terminal."""
    line = "".join(each if each.isprintable() else "?" for each in " ".join(text.split()))
    return line if len(line) <= LONGEST else f"{line[:LONGEST]}..."
