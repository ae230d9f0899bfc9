"""Figures for scripts that show one or a few runs."""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import numpy as np
import orjson
import polars as pl

from flame.analysis.comparison import one_arm
from flame.analysis.costs.measured_phases import phases
from flame.analysis.finished_runs import simulations_in
from flame.analysis.run_metrics import LearningRun
from flame.analysis.saved_curves import read_learning
from flame.analysis.summary import summary
from flame.analysis.tables import into
from flame.cumulative_costs import FULL_AXES
from flame.errors import ComparisonWarning, ConfigError, reading_runs
from flame.figures.arm_styles import REGISTRY, SPARE, assign_looks
from flame.figures.arms import split_name
from flame.figures.canvas import COLUMN, Sheet, draw_line, save
from flame.figures.families.bars import ProductivityBars
from flame.figures.families.distributions import Busy, Engagements
from flame.figures.families.family import Family
from flame.figures.families.learning_curves import Learning
from flame.figures.families.stacked_bars import Bytes, Utilisation, draw_rows
from flame.figures.figure_input import Scene, StyledArm
from flame.figures.layout import finish
from flame.figures.legends import entries_of, legend_above
from flame.figures.styles import styled
from flame.policies.setting_aliases import shown_path
from flame.store.curve_file import run_at
from flame.store.digest_aliases import SameCode
from flame.store.reported_runs import list_runs, old_tunings
from flame.store.run_differences import Shown, notes_on_code
from flame.store.rundir import RunDir, is_run
from flame.system.warning import warn_user

EXPERIMENTS: Mapping[str, Family] = {
    "e1-score": Learning(),
    "e1-loss": Learning(y="loss"),
    "e2-utilisation": Utilisation(),
    "e2-busy": Busy(),
    "e3-per-pass": ProductivityBars(),
    "e3-per-gb": ProductivityBars(per="gb"),
    "e3-per-hour": ProductivityBars(per="compute_h"),
    "e4-bytes": Bytes(),
    "e5-sessions": Engagements(),
}
OVERLAYS: Mapping[str, Family] = {
    "score-time": Learning(), "loss-time": Learning(y="loss"),
    "score-passes": Learning(x="passes"), "score-bytes": Learning(x="bytes"),
}  # fmt: skip


def runs_by_name(items: Sequence[str]) -> dict[str, list[LearningRun]]:
    """Read runs: `DIR` is named after its baseline, `name=DIR` sets the name. Raises ConfigError.

    A folder of runs stands for its finished simulations: the newest of each condition, without
    forks. Those with flags such as `--latency` count only if their condition has no others.
    """
    found: dict[str, list[LearningRun]] = {}
    same_code = SameCode(Path(split_name(item)[1]) for item in items)
    for item in items:
        name, path = split_name(item)
        with reading_runs("use run directories, as listed by `flame runs`, or name=DIR"):
            for run in map(same_code.joined, _runs(Path(path))):
                baseline = run.condition.name
                found.setdefault(name or baseline, []).append(read_learning(run))
    stored = [each.run for arm in found.values() for each in arm]
    for note in (*notes_on_code([*map(Shown.of, stored)]), *old_tunings(list_runs(stored))):
        warn_user(note, ComparisonWarning)
    return found


def one(item: str) -> LearningRun:
    """Read a single run. Raises ConfigError if there is none, or several."""
    runs = [learned for group in runs_by_name([item]).values() for learned in group]
    if len(runs) > 1:
        raise ConfigError(
            f"`{item}` is a folder of {len(runs)} runs, but only one can be shown",
            f"choose one, such as `{runs[-1].run.path}`",
        )
    return runs[0]


def _runs(path: Path) -> list[RunDir]:
    return ([] if is_run(path) else simulations_in(path)) or [run_at(path)]


def with_looks(arms: Mapping[str, Sequence[LearningRun]]) -> list[StyledArm]:
    """Assign looks to the arms.

    Raises ConfigError if the runs of an arm aren't seeds of one condition.
    """
    for name, runs in arms.items():
        one_arm(name, [each.run for each in runs])
    keys = [name if name in REGISTRY else runs[0].run.condition.name for name, runs in arms.items()]
    pairs = zip(arms, keys, strict=True)
    unique = {name: key if keys.count(key) == 1 else name for name, key in pairs}
    looks = assign_looks(unique.values(), REGISTRY)
    rests = {name: re.sub(r" buffer_size=\d+", "", name) for name in arms}
    found = []
    for name, runs in arms.items():
        is_needless = rests[name] != name and [*rests.values()].count(rests[name]) == 1
        shown = rests[name] if is_needless and runs[0].ignores_goal else name
        found.append(StyledArm(name, _printed(shown, runs[0]), looks[unique[name]], runs))
    return found


def _printed(name: str, run: LearningRun) -> str:
    """Write `fedavg buffer_size=5` as `FedAvg clients_per_round=5`, and leave other names."""
    if name not in REGISTRY and name.partition(" ")[0] != run.run.condition.name:
        return name
    baseline, *words = name.split(" ")
    is_async = run.run.condition.loop == "async"
    usual = (shown_path(word, is_async=is_async) if "=" in word else word for word in words)
    return " ".join([REGISTRY[baseline].name if baseline in REGISTRY else baseline, *usual])


def draw(pictures: Mapping[str, Family], scene: Scene, out: Path) -> Iterator[Path]:
    """Draw and save all figures for which the telemetry is sufficient."""
    into(out)
    for name, family in pictures.items():
        needs_full = family.needs_full or (isinstance(family, Learning) and family.x in FULL_AXES)
        if (scene.has_full_telemetry or not needs_full) and family.shown_arms(scene):
            picture = family.picture(scene)
            if picture.warning:
                warn_user(picture.warning, ComparisonWarning)
            with styled():
                files = save(picture.figure, out, name)
            yield from files


def plot_run(run: LearningRun, out: Path, target: float | None = None) -> list[Path]:
    """Write the figures E1 to E5 of a run, and summary.json."""
    with reading_runs("give the run's directory"):
        told = summary(run, () if target is None else (target,))
    files = list(draw(EXPERIMENTS, Scene(with_looks({run.run.condition.name: [run]}), target), out))
    (out / "summary.json").write_bytes(
        orjson.dumps(told, option=orjson.OPT_INDENT_2 | orjson.OPT_APPEND_NEWLINE)
    )
    return [*files, out / "summary.json"]


@styled()
def plot_phases(arms: Mapping[str, Sequence[LearningRun]], out: Path) -> list[Path]:
    """Draw the share of each phase in the measured time, for each run."""
    tables = {
        f"{name}, seed {each.run.condition.seed}: {who}": table
        for name, runs in arms.items()
        for each in runs
        for (who,), table in phases(each.run).group_by(["who"], maintain_order=True)
    }
    rows = [
        (name, dict(table.select("phase", pl.col("share").fill_null(0) * 100).iter_rows()))
        for name, table in tables.items()
    ]
    parts = list(dict.fromkeys(part for _, values in rows for part in values))
    picture = draw_rows(Sheet(), 0.9 + 0.26 * max(2, len(rows)), rows, parts)
    picture.axes[0].set_xlabel("share of measured time (%)")
    return save(finish(picture, Sheet()).figure, into(out), "step-timing")


@styled()
def plot_shares(clients: pl.DataFrame, out: Path, name: str) -> list[Path]:
    """Draw the class shares of each client as a map."""
    grid = clients.pivot(on="class", index="client", values="share", maintain_order=True)
    figure = Sheet().figure(COLUMN, 0.9 + 0.16 * max(6, min(30, grid.height)))
    axes = figure.subplots()
    image = axes.imshow(
        grid.drop("client").to_numpy(), cmap="cividis", vmin=0, vmax=1, aspect="auto"
    )
    figure.colorbar(image, ax=axes, label="share of its samples (fraction)")
    every = max(1, grid.height // 20)
    axes.set_yticks(range(0, grid.height, every), grid["client"].to_list()[::every])
    axes.set_xticks(range(grid.width - 1))
    axes.set_xlabel("class (number)")
    axes.set_ylabel("client (name)")
    axes.grid(visible=False)
    return save(figure, out, name)


@styled()
def plot_skew(cohorts: Mapping[str, pl.DataFrame], drops: pl.DataFrame, out: Path) -> list[Path]:
    """Draw the skew of the cohorts behind each commit, and by how much the score fell."""
    figure = Sheet().figure(COLUMN, 2.5)
    axes = figure.subplots()
    beside = axes.twinx()
    beside.bar(
        drops["version"].to_numpy(),
        np.maximum(drops["drop"].to_numpy(), 0.0),
        0.9,
        color="#d9d9d9",
        zorder=0,
    )
    beside.set_ylabel("fall of score (fraction)")
    beside.grid(visible=False)
    axes.set_zorder(beside.get_zorder() + 1)
    axes.patch.set_visible(False)
    for look, (name, table) in zip(SPARE, cohorts.items(), strict=False):
        held = (
            table.group_by(commit=pl.col("model_version") + 1)
            .agg(pl.col("skew").mean())
            .sort("commit")
        )
        draw_line(axes, held["commit"], held["skew"], look, name)
    axes.set_xlabel("round")
    axes.set_ylabel("skew of the cohort (total variation)")
    axes.set_ylim(bottom=0)
    if entries := entries_of(axes):
        legend_above(figure, entries)
    return save(figure, out, "skew")
