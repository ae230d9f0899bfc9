"""Runs conditions one after another, in one world or both, and compares the pairs.

A run that ends badly doesn't stop the others; an interrupted one does. A table at the end shows how
each ended.
"""

from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from rich.console import Console
from rich.table import Table
from rich.text import Text

from flame.config.condition import Condition
from flame.config.world import World
from flame.launch.preflight.plan import Plan
from flame.launch.results import follow
from flame.launch.run import Run, run
from flame.launch.screen.consoles import table
from flame.launch.screen.progress import GOOD, progress, span
from flame.launch.twin import needs_twin, twin
from flame.telemetry.rundir import RunDir

if TYPE_CHECKING:
    from parity.engine import Report

NUMBERS = ("cycles", "commits", "score", "wall", "virtual", "sim_rate")
SPARE = ("commits", "cycles", "score", "seed")
"""Columns to drop on a narrow terminal, in this order."""


@dataclass(slots=True)
class Outcome:
    """How one run ended.

    run: None if it failed before it could write a verdict; `broke` then has the error.
    held_out: last mean score of the trainers' models on the samples that they keep aside.
    """

    condition: Condition
    world: World
    run: Run | None = None
    broke: str = ""
    score: float | None = None
    held_out: float | None = None

    @property
    def verdict(self) -> str:
        return self.run.verdict if self.run else "CRASH"

    @property
    def well(self) -> bool:
        """Whether the run ended as it should."""
        return self.verdict in GOOD


@dataclass(slots=True)
class Pair:
    """The runs of one condition, and their comparison.

    why: why they weren't compared.
    """

    ends: list[Outcome]
    report: "Report | None" = None
    why: str = ""

    @property
    def well(self) -> bool:
        """Whether the runs ended well and, if they were compared, agree."""
        return all(end.well for end in self.ends) and (
            self.report.exit_code == 0 if self.report else not self.why
        )


def carry_out(plan: Plan, out: Console, err: Console, after: frozenset[str] = frozenset()) -> bool:
    """Run everything, print reports and the table, then run the hooks in `after`.

    Returns whether everything went well.
    """
    pairs: list[Pair] = []
    for pair in _conduct(plan, err):
        pairs.append(pair)
        if len(pair.ends) == 2 and "parity" in after:
            _judge(pair, out, err)
    if pairs:
        out.print(closing_table(pairs, out))
    left = len(plan.resolved) * len(plan.worlds) - sum(len(pair.ends) for pair in pairs)
    if left:
        err.print(Text(f"  interrupted: {left} runs were not started", "yellow"))
    followed = follow.carry_out(
        after, [end.run.path for pair in pairs for end in pair.ends if end.run], out, err
    )
    return followed and not left and all(pair.well for pair in pairs)


def _conduct(plan: Plan, err: Console) -> Iterator[Pair]:
    for condition in plan.conditions:
        pair = Pair([])
        for world in plan.worlds:
            pair.ends.append(_one(plan, condition, world, err))
            if pair.ends[-1].verdict == "INTERRUPTED":
                yield pair
                return
        yield pair


def _one(plan: Plan, condition: Condition, world: World, err: Console) -> Outcome:
    shown = progress(condition.stop, err)
    end = Outcome(condition, world)
    try:
        end.run = run(condition, world, run_set=plan.run_set, runs=plan.runs, ui=shown)
    except Exception as error:  # an error in one run must not stop the others
        end.broke = f"{type(error).__name__}: {error}"
    finally:
        shown.close()
    if end.broke:
        err.print(Text("  CRASH ", "bold red").append(end.broke, "default"))
    end.score = shown.state.score
    if condition.eval.held_out and end.well and end.run is not None:
        end.held_out = end.run.held_out()
    return end


def _judge(pair: Pair, out: Console, err: Console) -> None:
    """Compare two runs, print the report, and write it to both as parity.json.

    An error in the comparison doesn't stop the other runs.
    """
    runs = [end.run for end in pair.ends if end.run is not None]
    if len(runs) < 2:
        pair.why = "not compared: a run is missing"
        return
    try:
        if needs_twin(runs[1]):
            err.print(Text("  the real run lost trainers, so it is simulated again without them"))
            pair.report = compare_with_twin(runs[1].path, pair.ends[0].world, out, err)
        else:
            pair.report = _compare(runs[0].path, runs[1].path, out)
    except Exception as error:
        pair.why = f"not compared: {type(error).__name__}: {error}"
        out.print(Text(pair.why, "bold red"))


def compare_with_twin(real: Path, world: World | None, out: Console, err: Console) -> "Report":
    """Simulate the twin of a real run, and print their comparison. Raises ConfigError."""
    with closing(progress(RunDir(real).condition.stop, err)) as shown:
        simulated = twin(real, world, shown)
    return _compare(simulated.path, real, out)


def _compare(one: Path, other: Path, out: Console) -> "Report":
    import orjson

    from parity.engine import Options, check, pair_of
    from parity.reports.brief import render
    from parity.reports.document import document
    from parity.rungs import LADDER

    report = check(pair_of(RunDir(one), RunDir(other)), LADDER, Options())
    out.print(render(report))
    for path in (one, other):
        (path / "parity.json").write_bytes(
            orjson.dumps(document([report]), option=orjson.OPT_INDENT_2)
        )
    return report


def closing_table(pairs: list[Pair], console: Console) -> Table:
    """Return a table with one row per run."""
    compared = any(pair.report or pair.why for pair in pairs)
    aside = any(end.held_out is not None for pair in pairs for end in pair.ends)
    more = [*(["held_out"] if aside else []), *(["parity"] if compared else [])]
    titles = ["baseline", "seed", "world", "verdict", *NUMBERS, *more]
    rows: list[list[Text | str]] = []
    for pair in pairs:
        for end in pair.ends:
            board = _scoreboard(pair) if end is pair.ends[-1] else ""
            rows.append(
                [
                    *_cells(end),
                    *([_score(end.held_out)] if aside else []),
                    *([board] if compared else []),
                ]
            )
    return table(console, titles, rows, SPARE, [*NUMBERS, "held_out"])


def _cells(end: Outcome) -> list[Text | str]:
    verdict = Text(end.verdict, "green" if end.well else "bold red")
    name: list[Text | str] = [
        end.condition.baseline,
        str(end.condition.seed),
        end.world.kind,
        verdict,
    ]
    if end.run is None:
        return [*name, *["-"] * len(NUMBERS)]
    rate = (
        f"{end.run.virtual_s / end.run.wall_s:.1f}"
        if end.world.kind == "sim" and end.run.wall_s
        else "-"
    )
    return [
        *name,
        str(end.run.cycles),
        str(end.run.commits),
        _score(end.score),
        span(end.run.wall_s),
        span(end.run.virtual_s),
        rate,
    ]


def _score(value: float | None) -> str:
    return "-" if value is None else f"{value:.3f}"


def _scoreboard(pair: Pair) -> Text:
    """The result in words, such as `equal, bit for bit`."""
    if pair.report is None:
        return Text(pair.why.partition("\n")[0], "bold red")
    from parity.reports.summary import outcome_of

    against = " (with its twin)" if pair.report.pair.sim.lost_trainers else ""
    return Text(
        outcome_of(pair.report) + against, "green" if pair.report.exit_code == 0 else "bold red"
    )
