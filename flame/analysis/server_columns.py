"""The columns `server_<name>` of a curve: means over the cycles since the previous evaluation."""

from collections import defaultdict

import orjson
import polars as pl

from flame.core.compute import ServerLog
from flame.policies.server_log import means_of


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
