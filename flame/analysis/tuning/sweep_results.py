"""The results of a sweep as a table, with a row per simulation.

An axis is any field of the condition, such as `partition.alpha`, `commit.variance.threshold`
(entries of lists by their `type`) or `server_opt.type`.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import polars as pl

from flame.analysis.finished_runs import by_fingerprint
from flame.analysis.run_metrics import main_metric, not_recorded, whose_scores, wrong_cost
from flame.analysis.run_reader import OpenedRun, open_run
from flame.analysis.statistics import OverSeeds, last_cost, medians
from flame.analysis.targets_and_budgets import notes_for_caption
from flame.config.condition import Condition
from flame.config.experiments import Experiments
from flame.config.fingerprint import run_fp
from flame.cumulative_costs import COSTS_TO, OPTIONAL, TARGET_COLUMNS
from flame.errors import ComparisonWarning, ConfigError, nearest, reading_runs
from flame.policies.setting_aliases import stored_path
from flame.store.run_differences import notes_on_code
from flame.store.rundir import RunDir
from flame.system.quoting import shell_word
from flame.system.warning import warn_user


def swept(
    registry: Experiments,
    name: str,
    folder: Path,
    axes: Sequence[str],
    measure: str,
    target: float | None = None,
) -> pl.DataFrame:
    """Return a row per simulation: a column per axis, baseline, seed, and `value`; null if it has
    none. It also has the run's `verdict`, the sweep's main `metric`, `whose` scores these are,
    notes on what is `missing` from its curves, and what it had `spent` if it missed the target.

    Raises ConfigError.
    """
    conditions = [resolved.condition for _, resolved in registry.swept(name)]
    there = by_fingerprint(folder, conditions)
    stored = map(there.get, map(run_fp, conditions))
    runs = [None if run is None else _read(run, name) for run in stored]
    rows, metric = list[dict[str, Any]](), main_metric([*filter(None, runs)])
    is_cost = measure in COSTS_TO and target is not None
    for condition, run in zip(conditions, runs, strict=True):
        value, spent = None if run is None else _value(run, measure, target, metric), None
        if run and is_cost and not run.reaching(target or 0.0, metric).row:
            spent = last_cost(run.curve, TARGET_COLUMNS[COSTS_TO[measure]])
        row = {axis: field(condition, axis) for axis in axes}
        row |= {"baseline": condition.baseline, "seed": condition.seed, "run": run and run.name}
        rows.append(row | {"value": value, "spent": spent, "verdict": run.verdict if run else ""})
    made = [*filter(None, runs)]
    reaching = [run.reaching(target or 0.0, metric) for run in made] if is_cost else None
    missing = notes_for_caption([run.observed for run in made], reaching)
    table = pl.DataFrame(rows, infer_schema_length=None).with_columns(
        pl.col("value", "spent").cast(pl.Float64),
        pl.col("run").cast(pl.String),
        metric=pl.lit(metric),
        whose=pl.lit(whose_scores(made)),
        missing=pl.lit(missing, pl.List(pl.String)),
    )
    if table["run"].null_count() == table.height:
        raise ConfigError(
            f"none of the {table.height} simulations of sweep `{name}` is in `{folder}`",
            f"run it: `flame sweep {shell_word(name)}`",
        )
    notes = []
    if lacking := table["run"].null_count():
        notes.append(
            f"{lacking} of {table.height} simulations aren't in `{folder}`;"
            f" `flame sweep {shell_word(name)}` makes them"
        )
    for note in (*notes_on_code([run.shown for run in runs if run]), *notes):
        warn_user(f"sweep `{name}`: {note}", ComparisonWarning)
    return table


def cells(table: pl.DataFrame, axes: Sequence[str]) -> pl.DataFrame:
    """Return a row per point: the `values` of its seeds, how many have one (`n` of `of`), and what
    is `shown`. That is their mean, and null if a seed has none, unless the points have `medians`.
    """
    points = table.group_by(axes, maintain_order=True).agg("value", pl.col("spent").drop_nulls())
    seeds = points["value"].to_list()
    means = [OverSeeds(values).mean for values in seeds]
    middles = medians(seeds, points["spent"].to_list())
    bounds = [bool(each and each.is_bound) for each in middles]
    values = pl.col("value").list
    return points.select(
        *axes,
        values=values.drop_nulls(),
        n=values.drop_nulls().list.len(),
        of=values.len(),
        shown=pl.Series([each and each.value for each in middles] or means, dtype=pl.Float64),
        is_median=bool(middles),
        is_bound=pl.Series(bounds) if middles else False,
    ).sort(axes)


def field(condition: Condition, path: str) -> Any:
    """Return the value of a field. Raises ConfigError if the condition doesn't have it."""
    value: Any = condition.model_dump(mode="json")
    for number, key in enumerate(keys := stored_path(path).split(".")):
        options = {entry["type"]: entry for entry in value} if isinstance(value, list) else value
        if not isinstance(options, dict) or key not in options:
            known = sorted(options) if isinstance(options, dict) else []
            listed = (
                f"{nearest(key, known)}there are {', '.join(known)}"
                if known
                else f"`{'.'.join(keys[:number])}` is the whole path"
            )
            raise ConfigError(f"the condition has no field `{path}`", listed)
        value = options[key]
    return value


def _read(run: RunDir, sweep: str) -> OpenedRun:
    with reading_runs(
        f"delete that run, and repeat it: `flame sweep {shell_word(sweep)}`",
        prefix=f"`{run.label}`: ",
    ):
        return open_run(run)


def _value(run: OpenedRun, measure: str, target: float | None, metric: str) -> float | None:
    if (column := TARGET_COLUMNS.get(measure.removesuffix("_to"))) is None:
        return run.reported(measure, metric)
    if column in OPTIONAL and run.curve.height and not run.has_cost(column):
        raise not_recorded(run.name, column)  # an empty cell would say that it missed the target
    if run.withholds(column):
        raise wrong_cost(run.name, column)
    if measure not in COSTS_TO:
        return run.final(column)
    if target is None:
        raise ConfigError(f"`{measure}` needs a target score", "set `target: 0.8`")
    return run.cost_to(target, column, metric)
