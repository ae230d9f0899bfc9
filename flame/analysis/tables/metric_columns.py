"""Which columns a table has for the metrics that are asked for, and their titles."""

from collections.abc import Sequence

from flame.analysis.measures import COLUMN_TITLES, MEASURES
from flame.analysis.run_metrics import not_recorded
from flame.analysis.run_reader import OpenedRun
from flame.core.metric_direction import SERVER_VALIDATION
from flame.cumulative_costs import (
    COSTS,
    COSTS_TO,
    ON_REQUEST,
    OPTIONAL,
    PLAIN_NAMES,
    SECONDS,
    TARGET_COLUMNS,
    column_of,
)
from flame.errors import ConfigError, unknown
from flame.store.files.final_scores import ANSWER_SCORES

TITLES = {"time_s": ("time", SECONDS)} | {
    cost.column: (cost.in_tables, cost.scales) for cost in COSTS if cost.in_tables
}
"""Columns of the curve that are shown under another word, and their units."""


def usual_metrics(runs: Sequence[OpenedRun]) -> list[str]:
    """Return score and loss, and what runs with personal models or with privacy must report."""
    is_personal = any(run.is_personal and "held_out" in run.curve.columns for run in runs)
    is_private = any("epsilon" in run.curve.columns for run in runs)
    written = [name for name in ANSWER_SCORES if any(name in run.measures for run in runs)]
    has_unseen = any(run.settings.get("eval.unseen") and "unseen" in run.curve for run in runs)
    of_clients = (["held_out"] if is_personal else []) + (["unseen"] if has_unseen else [])
    return [*of_clients, "score", "loss", *written, *(["epsilon"] if is_private else [])]


def finals_and_costs(
    runs: Sequence[OpenedRun], metrics: Sequence[str], target: float | None
) -> tuple[dict[str, str], dict[str, str]]:
    """Return the columns of the last values and of the costs to the target, by their names."""
    chosen = _chosen_costs(metrics, target, runs)
    asked = [each for each in TARGET_COLUMNS.values() if each in metrics and each not in TITLES]
    if chosen:
        chosen |= {column: column for column in asked if column not in chosen.values()}
    finals = {name: metric_column(name, runs) for name in metrics if name not in chosen}
    if chosen or target is None:
        return finals, chosen
    return finals, {column: column for column in (*target_costs(runs), *asked)}


def _chosen_costs(
    metrics: Sequence[str], target: float | None, runs: Sequence[OpenedRun]
) -> dict[str, str]:
    """Return the column of each metric that chooses a cost to the target: `time`, or `time_to`.

    The name of a column, such as `time_s`, always means its last value.
    """
    chosen = {}
    for name in metrics:
        if name in COSTS_TO:
            if target is None:
                raise ConfigError(f"`{name}` needs a target score", "give one: `--target 0.8`")
            chosen[name] = TARGET_COLUMNS[COSTS_TO[name]]
        elif target is not None and (column := metric_column(name, runs)) != name:
            chosen[name] = column
    return {name: column for name, column in chosen.items() if f"{name}_to" not in chosen}


def metric_column(metric: str, runs: Sequence[OpenedRun]) -> str:
    """Return the column or measure that a name means. Raises ConfigError if no run has it."""
    known = {"score", "loss", *MEASURES}.union(*(run.curve.columns for run in runs))
    known.update(*(run.measures for run in runs))
    column = column_of(metric, known)
    if column != metric and column in _absent_costs(runs):
        raise not_recorded(runs[0].name, column)
    if column not in known and column in ANSWER_SCORES and "perplexity" in known:
        raise ConfigError(
            f"no run has `{column}`, since their answers weren't scored",
            "set `task.score_answers: true`, or call `run.score_answers()` of a finished run",
        )
    if column not in known:
        raise unknown("metric", metric, sorted({*known, *PLAIN_NAMES}), "")
    return column


def heading(metric: str, runs: Sequence[OpenedRun]) -> tuple[str, Sequence[tuple[float, str]]]:
    """Return the title of a metric, and its units, largest first."""
    score = " or ".join(sorted({run.score_name for run in runs if run.score_name})) or "score"
    if metric in TITLES and metric not in _absent_costs(runs):
        title, units = TITLES[metric]
        return title, units[::-1]
    if metric in MEASURES:
        return MEASURES[metric].title.replace("{score}", score), MEASURES[metric].scales[::-1]
    if metric == "validation_score" and any(SERVER_VALIDATION in run.curve for run in runs):
        return f"validation {score}", ()
    if metric in COLUMN_TITLES:
        of_task = " or ".join(sorted({run.task_score for run in runs if run.task_score}))
        return COLUMN_TITLES[metric].replace("{score}", of_task or "score"), ()
    in_rounds = all(run.is_in_rounds for run in runs)
    return {"score": score, "commits": "rounds" if in_rounds else "commits"}.get(metric, metric), ()


def target_costs(runs: Sequence[OpenedRun]) -> list[str]:
    """Return the columns of the curve that are reported as costs to a target."""
    absent = {*_absent_costs(runs), *ON_REQUEST}
    return ["commits", *(column for column in TITLES if column not in absent)]


def _absent_costs(runs: Sequence[OpenedRun]) -> set[str]:
    """Return the optional costs that no run has. A column of such a name is a task's metric."""
    return set(OPTIONAL).difference(*(run.optional_costs for run in runs))


def missing_costs(runs: Sequence[OpenedRun]) -> dict[str, str]:
    """Return a note for the column of each cost that not all runs have."""
    notes = {}
    for cost in COSTS:
        if not all(run.has_cost(cost.column) for run in runs if run.curve.height):
            name, needs = cost.in_tables or cost.column, cost.needs or "telemetry `full`"
            notes[cost.column] = f"{name} isn't shown: it needs {needs} in all runs"
    return notes


def is_in_curves(column: str, runs: Sequence[OpenedRun]) -> bool:
    return any(column in run.curve for run in runs)
