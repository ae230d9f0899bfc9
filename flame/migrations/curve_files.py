"""What the curve files of earlier releases lack, as far as their rows tell it."""

import polars as pl


def server_means(curve: pl.DataFrame, server: pl.DataFrame) -> dict[str, float | None]:
    """Return the means over a run of release 0.11, until its last evaluation.

    server: its means between two evaluations, for each row of `curve`.
    """
    commits, updates = (
        curve[name] - curve[name].shift(fill_value=0) for name in ("commits", "uploads")
    )
    weights = {"server_staleness": updates, "server_concurrency": commits * server["server_cycles"]}
    means = dict[str, float | None]()
    for values in server:
        known = weights.get(values.name, commits) * values.is_not_null()
        means[values.name] = (
            float((values * known).sum()) / float(known.sum()) if known.sum() else None
        )
    return means
