"""`flame table` and `flame plot`: which runs they show, and their output."""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from textwrap import indent
from typing import Any

import typer
import yaml

from flame.analysis.comparison import same_condition
from flame.analysis.finished_runs import Own, finished_runs, own
from flame.analysis.measures import COLUMN_TITLES
from flame.analysis.results import Results, read_results
from flame.analysis.run_reader import read_runs
from flame.analysis.tables import check_into
from flame.analysis.tables.builder import make_table
from flame.analysis.tables.paper_table import Table
from flame.cli import consoles
from flame.cli.consoles import say
from flame.config.experiments import load, parse_seeds
from flame.errors import ConfigError, unknown
from flame.policies.setting_aliases import PER_ROUND, STORED_NAMES
from flame.store.files.run_marks import swept_seeds_note
from flame.store.tuning_winners import Winners


@dataclass(frozen=True, slots=True)
class RunFilter:
    """The flags that choose runs. paths: runs or folders; if there are none, `runs` counts."""

    paths: Sequence[str]
    runs: Path
    run_set: str | None
    where: Sequence[str]
    best: bool
    seeds: str | None = None

    def with_experiment(self) -> "RunFilter":
        """Take a single name that is no path for that of an experiment. Raises ConfigError."""
        name = self.paths[0] if len(self.paths) == 1 else ""
        if not re.fullmatch(r"[\w-]+", name) or Path(name).exists() or not self.runs.is_dir():
            return self
        if (self.runs / name).is_dir():
            return replace(self, paths=[str(self.runs / name)])
        known = {run.name.run_set for run in finished_runs(self.runs) if run.name}
        if name.replace("_", "-") not in known:
            where = f" among the finished runs in `{self.runs}`"
            raise unknown("experiment", name, sorted(known), where)
        return replace(self, paths=[], run_set=name.replace("_", "-"))

    def for_table(self) -> Results:
        """Open the chosen runs; by default those of the newest experiment. Raises ConfigError."""
        is_named = self.paths or self.run_set is not None
        run_set = self.run_set if is_named else newest_run_set(self.runs)
        return self.narrowed(read_results(self.paths or self.runs, run_set))

    def narrowed(self, results: Results) -> Results:
        """Apply `--seeds`, `--where` and `--best`."""
        if self.seeds is not None:
            results = results.where(seed=parse_seeds(self.seeds))
        for condition in self.where:
            name, text = _name_and_value("--where", condition, "method.lr=0.1")
            results = results.where({name: _value(text, results, name)})
        return results._best() if self.best else results


def _name_and_value(
    flag: str, given: str, example: str, form: str = "A.B=VALUE"
) -> tuple[str, str]:
    name, sign, text = given.partition("=")
    if not sign:
        raise ConfigError(
            f"`{flag} {given}` doesn't have the form `{form}`", f"write it like `{flag} {example}`"
        )
    return name, text


def parse_labels(given: str, results: Results) -> list[tuple[str, str]]:
    """Split at the names of rows, since these may have a `=`, and their labels also a comma."""
    names = {*results.named_arms(), *(arm[0].settings["baseline"] for arm in results._arms)}
    spelled = (_in_any_spelling(name) for name in sorted(names, key=len, reverse=True))
    sections = {name.partition(".")[0] for label in results._labels for name in label}
    sections |= {"seeds", *(other for other, name in STORED_NAMES.items() if name in sections)}
    # After a space, a setting belongs to a row's label, as in `FedAvg, clients=10`.
    known = "|".join([*spelled, *(rf"(?<! ){name}[\w.]*" for name in sections)])
    unread, *parts = re.split(rf"(?:^|, *)({known})=", given)
    if unread:
        hint = f"write it like `--labels fedavg=FedAvg`; the rows are {', '.join(sorted(names))}"
        raise ConfigError(f"`--labels {unread}` doesn't begin with a row and `=`", hint)
    return [*zip(parts[::2], parts[1::2], strict=True)]


def _in_any_spelling(row: str) -> str:
    """Return a pattern for the name of a row, in which `buffer_size` may have its usual name."""
    return re.escape(row).replace("buffer_size", f"(?:buffer_size|{PER_ROUND})")


def parse_limit(given: str) -> tuple[str, float]:
    name, text = _name_and_value("--budget", given := given.strip(), "energy=20", "COST=N")
    try:
        return name, float(text)
    except ValueError:
        hint = "leave out the unit, as in `--budget energy=20`"
        raise ConfigError(f"`--budget {given}`: `{text}` is not a number", hint) from None


def parse_reference(versus: Sequence[str], results: Results) -> dict[str, Any] | None:
    """Return the settings of `--versus`. A bare name is that of a baseline."""
    pairs = [each.split("=", 1) if "=" in each else ("baseline", each) for each in versus]
    if len({name for name, _ in pairs}) < len(pairs):
        say(
            "`--versus` names a setting twice, and only its last value counts; for several"
            " references, name what they share, as in `--versus system_model=null`"
        )
    return {name: _value(text, results, name) for name, text in pairs} or None


def _value(text: str, results: Results, name: str) -> Any:
    """A value is the text itself if a run has that, and else a number or what YAML reads."""
    with suppress(ConfigError):
        results.where({name: text})
        return text
    with suppress(ValueError):
        return float(text)
    with suppress(yaml.YAMLError):
        value = yaml.safe_load(text)
        if isinstance(value, list | bool):
            return value
    return text


def newest_run_set(runs: Path) -> str | None:
    """Return the experiment of the newest finished run, and name the others. Raises ConfigError."""
    winners = Winners(runs)
    names = [winners.tuned_by(run) or run.name.run_set for run in finished_runs(runs) if run.name]
    if not names:
        raise ConfigError(
            f"no finished run is in `{runs}`", "`flame run` lists the experiments that you can run"
        )
    others = [name for name in dict.fromkeys(names) if name != names[-1]]
    if others:
        say(f"experiment `{names[-1]}`; for another, add its name: {', '.join(others)}")
    return names[-1]


def print_table(table: Table, form: str = "text") -> None:
    """Print a table and its notes. As text, it fits the terminal."""
    if form == "text":
        out = consoles.out()
        out.print(indent(table.text(out.width - 1), " "), soft_wrap=True)
    elif form == "csv":
        typer.echo(table.csv(), nl=False)
        for note in table.notes:
            say(note)
    else:
        typer.echo(table.markdown() if form == "markdown" else table.latex(), nl=False)


def show_plot(
    selection: RunFilter,
    experiments: Path | None,
    x: str | None,
    target: float | None,
    out: Path,
    published: Sequence[str] = (),
    metrics: Sequence[str] | None = None,
) -> None:
    """Draw score and loss, and print the table of these curves and the files."""
    from flame.figures.arms import split_name
    from flame.figures.curve_plot import draw_curves
    from flame.figures.script_plots import runs_by_name

    check_into(out)
    pairs = (_name_and_value("--published", each, "paper=a.csv", "NAME=FILE") for each in published)
    files, caveats = dict(pairs), dict[str, list[str]]()
    if any(split_name(item)[0] for item in selection.paths):
        if selection.where or selection.best or selection.seeds:
            what = "`--where`, `--seeds` and `--best` can't choose among `NAME=RUN`"
            raise ConfigError(what, "remove them")
        named = runs_by_name(selection.paths)
        same_condition([learned.run for runs in named.values() for learned in runs])
        arms = {name: [learned.run.path for learned in runs] for name, runs in named.items()}
        rows = {name: read_runs(paths, None)[0] for name, paths in arms.items()}
        runs = [run for arm in rows.values() for run in arm]
        table_of = partial(
            make_table, [*rows.values()], [{"name": name} for name in rows], notes=[]
        )
    else:
        results = selection.narrowed(_to_plot(selection, experiments))
        arms, caveats, table_of = results.named_arms(), results._caveats(), partial(results.table)
        runs = [run for arm in results._arms for run in arm]
    table, usual = table_of(metrics=metrics, target=target), table_of(metrics=None, target=None)
    shown = [*dict.fromkeys([*_curves_in(usual), *_curves_in(table)])]
    shown = [y for y in shown if not all(run.lacks_shared_model(y) for run in runs)] or shown
    drawings = {
        y: draw_curves(arms, x, y, target, None, caveats, published=files if y == shown[0] else {})
        for y in shown
    }
    print_table(table)
    say(f"caption: {drawings[shown[0]].caption}")
    for y, drawing in drawings.items():
        for suffix in ("pdf", "png"):
            drawing.save(out / f"{y}.{suffix}")
            typer.echo(out / f"{y}.{suffix}")


def _curves_in(table: Table) -> list[str]:
    """Return the scores of a table that can be drawn, which needs them in all rows."""
    means = {each.name.removesuffix("_mean"): each for each in table.frame}
    return [
        name
        for name, values in means.items()
        if name in ("score", "loss") or (name in COLUMN_TITLES and not values.null_count())
    ]


def _to_plot(selection: RunFilter, experiments: Path | None) -> Results:
    """Without flags that choose, the points of sweeps don't crowd the experiment's own curves."""
    if selection.paths:
        return read_results(selection.paths, selection.run_set)
    run_set = selection.run_set or newest_run_set(selection.runs)
    if run_set is not None and not selection.where and not selection.best:
        registry = load(experiments)
        is_written = run_set.replace("_", "-") in registry.run_sets
        found = own(selection.runs, run_set, registry) if is_written else Own({}, {}, {})
        if found.runs and selection.seeds is not None:
            return read_results([*found.runs.values(), *found.swept.values()])
        if found.runs:
            opened, _ = read_runs([run.path for run in found.runs.values()], None)
            note = swept_seeds_note(seed for _, seed in found.swept)
            return Results(opened, [note] if note else [])
        if is_written and selection.runs.is_dir():
            say(
                f"no run has what `{run_set}` is now, so runs with other settings or code are shown"
            )
    return read_results(selection.runs, run_set)
