"""Measured time of clients and server by phase, or of a whole run.

A simulation measures what it computes, not what it models.
"""

import orjson
import polars as pl

from flame.store.rundir import RunDir

SOURCES = {"client": "trainer_round", "server": "agg_round"}
SCHEMA = {"who": pl.String(), "phase": pl.String(), "seconds": pl.Float64()}


def phase(name: str) -> pl.Expr:
    """Return the seconds of a phase in the column `phases`; null if it isn't there."""
    return pl.col("phases").str.json_path_match(f"$.{name}").cast(pl.Float64)


def phase_seconds(run: RunDir) -> pl.DataFrame:
    """Return who, phase and seconds of each measured phase; of the whole run, if there are no
    others.
    """
    rows = [
        (who, *measured)
        for who, kind in SOURCES.items()
        for text in run.telemetry.frame(kind)["phases"].drop_nulls()
        for measured in orjson.loads(text).items()
    ]
    if not rows:
        steps = run.telemetry.frame("step_timing").select("function", "duration_s")
        rows = [("run", function, took) for function, took in steps.iter_rows()]
    return pl.DataFrame(rows, schema=SCHEMA, orient="row")


def phases(run: RunDir) -> pl.DataFrame:
    """Return a row per phase, the longest first: count, sum, share, median and 95th percentile."""
    took = pl.col("seconds")
    table = (
        phase_seconds(run)
        .group_by("who", "phase")
        .agg(
            n=pl.len(),
            total_s=took.sum(),
            median_s=took.median(),
            p95_s=took.quantile(0.95, "linear"),
        )
    )
    whole = pl.col("total_s").sum().over("who")
    share = pl.when(whole > 0).then(pl.col("total_s") / whole)
    return table.with_columns(share=share).sort(
        ["who", "total_s", "phase"], descending=[False, True, False]
    )
