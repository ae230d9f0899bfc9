"""Values of a learning curve, such as the sustained score.

A curve is the frame of a run's evaluations, in order, with the columns version, stamp_ns, score,
loss. Values that aren't finite are null, and results that depend on them are None. The model before
the first round (`eval.initial`) counts only as the start of the loss drop.

`sign` is -1 if a lower score is better. Then the peak is the lowest score, and a target is reached
from above.
"""

from collections import defaultdict
from collections.abc import Container
from statistics import fmean
from typing import Any

import orjson
import polars as pl

from flame.core.computations import ServerLog
from flame.cumulative_costs import OPTIONAL, PLAIN_NAMES
from flame.policies.server_log import means_of

SUSTAINED = 100
"""Number of last commits for the sustained score, limited to a third of all commits."""


def trained(curve: pl.DataFrame) -> pl.DataFrame:
    """Return the curve without the evaluation before the first round."""
    has_first = "version" in curve and curve["version"].min() == 0
    return curve.filter(pl.col("version") > 0) if has_first else curve


def in_sequence(records: pl.DataFrame) -> pl.DataFrame:
    """Return records in their order. Most are, and a query takes longer than this test."""
    return records if records["_seq"].is_sorted() else records.sort("_seq")


def with_plain_names(frame: pl.DataFrame, optional_costs: Container[str]) -> pl.DataFrame:
    """Add the costs under their plain names: `energy` for `joules`, also with `_to_target`."""
    return frame.with_columns(
        frame[column + end].alias(name + end)
        for end in ("", "_to_target")
        for name, column in PLAIN_NAMES.items()
        if column in optional_costs or column not in OPTIONAL
        if column + end in frame and name + end not in frame
    )


def window(curve: pl.DataFrame) -> int:
    """Return the number of last commits for the sustained score."""
    last = curve["version"].max()
    return max(1, min(SUSTAINED, last // 3)) if isinstance(last, int) else 0


def sustained_score(curve: pl.DataFrame) -> float | None:
    """Return the mean score of the evaluations of the last commits (`window`)."""
    versions = curve["version"]
    before_window = max(versions, default=0) - window(curve)
    late = curve["score"].filter(versions > max(0, before_window))
    return fmean(late.to_list()) if late.len() and not late.null_count() else None


def peak(curve: pl.DataFrame, sign: int = 1) -> float | None:
    """Return the best score."""
    scores: list[float] = [each for each in trained(curve)["score"] if each is not None]
    return (max if sign > 0 else min)(scores, default=None)


def first_at_score(
    curve: pl.DataFrame, score: float, window: int = 1, sign: int = 1, metric: str = "score"
) -> dict[str, Any]:
    """Return the evaluation with which `window` in a row had first reached `score`; else empty."""
    curve = trained(curve)
    is_reached = (sign * pl.col(metric)).rolling_min(window) >= sign * score
    reached = curve.filter(is_reached) if curve.height else curve
    return reached.row(0, named=True) if reached.height else {}


def cost_to_peak(curve: pl.DataFrame, column: str, sign: int = 1) -> float | None:
    """Return a column of the first evaluation with the best score."""
    best = peak(curve, sign)
    return None if best is None else first_at_score(curve, best, sign=sign).get(column)


def loss_drop(curve: pl.DataFrame, wide: int = 1, start: float | None = None) -> float | None:
    """Return the loss `start`, or that of the first evaluation, minus the mean of the last `wide`
    losses (of half of all, if there are fewer).
    """
    losses: list[float | None] = trained(curve)["loss"].to_list()
    if start is None and curve.height > 1:
        start = curve["loss"][0]
    late = losses[-max(1, min(wide, len(losses) // 2)) :]
    known = [loss for loss in late if loss is not None]
    return start - fmean(known) if start is not None and late and known == late else None


# ---- The columns `server_<name>` of a curve: means over the cycles since the previous evaluation.


def logged_columns(rounds: pl.DataFrame, versions: pl.Series) -> list[pl.Series]:
    """Return what `flame.log` has recorded. versions: those of the evaluations."""
    if not rounds["server_log"].count():
        return []
    logs = defaultdict[int, list[ServerLog]](list)
    for row, text in _with_rows(rounds, versions)["row", "server_log"].drop_nulls().iter_rows():
        logs[row].append(orjson.loads(text))
    means = [means_of(logs[row]) for row in range(len(versions))]
    names = sorted({name for each in means for name in each})
    return [pl.Series(name, [each.get(name) for each in means], pl.Float64) for name in names]


def built_in_columns(rounds: pl.DataFrame, versions: pl.Series) -> pl.DataFrame:
    """Return the cycles and last variance of a commit, an update's staleness, and a cycle's C."""
    by_row = _with_rows(rounds, versions).group_by("row")
    means = by_row.agg(
        server_cycles=pl.len() / pl.col("committed").sum(),
        server_variance=pl.col("variance").filter("committed").mean(),
        server_staleness=pl.col("cohort").explode().struct.field("staleness").mean(),
        server_concurrency=pl.col("concurrency").mean(),
    )
    rows = versions.to_frame().with_row_index("row").select("row")
    return rows.join(means, "row", "left", maintain_order="left").drop("row")


def _with_rows(rounds: pl.DataFrame, versions: pl.Series) -> pl.DataFrame:
    """Give each cycle the row of the first evaluation that has its updates."""
    return rounds.with_columns(row=versions.search_sorted(rounds["model_version"], "right"))
