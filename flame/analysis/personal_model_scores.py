"""Scores of the clients' own models, on the samples that they keep aside (`eval.held_out`)."""

import polars as pl

SCORED_SHARE = "held_out_share"
"""The column with the share of all clients whose own scores are in `held_out`."""


def last_scores(scores: pl.DataFrame, versions: pl.Series) -> pl.DataFrame:
    """Return each client's last row of `scores` for each version, whose number is `place`.

    scores: columns at (the first version that has it), client, and values; in their order.
    """
    places = pl.DataFrame({"at": versions}).with_row_index("place")
    return (
        places.join(scores.select(pl.col("trainer").unique().sort()), how="cross")
        .sort("at", "trainer")  # the last bits of a mean depend on its order
        .join_asof(
            scores.sort("at", maintain_order=True), on="at", by="trainer", check_sortedness=False
        )
    )


def over_clients(scores: pl.DataFrame, versions: pl.Series, sign: int = 1) -> pl.DataFrame:
    """Return a row per version with what `flame.tasks.held_out.over_clients` computes, of the
    clients' last scores, and their `count`. The others are null before the first score.

    scores: as for `last_scores`, with held_out; for `eval.per_client` also held_out_samples.
    sign: -1 if a lower score is better.
    """
    score = pl.col("held_out")
    columns = {
        "held_out": score.mean(),
        "held_out_low": score.quantile(0.1, "linear"),
        "held_out_high": score.quantile(0.9, "linear"),
    }
    if "held_out_samples" in scores.columns:
        ranked, tenth = score.drop_nulls().sort(descending=sign < 0), (score.count() + 9) // 10
        sizes = pl.col("held_out_samples")
        columns |= {
            "held_out_worst": ranked.head(tenth).mean(),
            "held_out_best": ranked.tail(tenth).mean(),
            "held_out_variance": pl.when(score.count() > 0).then(score.var(ddof=0)),
            "held_out_by_sample": ((score * sizes).sum() / sizes.sum()).fill_nan(None),
        }
    by_version = last_scores(scores, versions).group_by("place").agg(**columns, count=score.count())
    return by_version.sort("place").drop("place")
