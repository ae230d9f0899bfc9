"""How unevenly labels are distributed over clients, bins and cohorts, and whether the score
suffers.

Skew is the total variation distance between a label distribution and that of all clients together:
0 for equal distributions, 1 if they have no label in common.
"""

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
import polars as pl
from numpy.typing import NDArray
from scipy.stats import spearmanr

from flame.config.condition import Condition
from flame.errors import ConfigError
from flame.methods.bins import OnBins
from flame.policies.partition import NiidLabel
from flame.tasks.task import Setting
from flame.tasks.text import Text
from flame.tasks.text.data.partitions import load

Positions = NDArray[np.int64]
Mix = NDArray[np.float64]


@dataclass(frozen=True, slots=True)
class Deal:
    """The samples of each client.

    labels: of all samples.
    parts: positions of each client's samples, in bin order.
    size: samples per bin.
    bins: per lap.
    """

    labels: NDArray[np.int64]
    parts: Mapping[str, Positions]
    size: int
    bins: int

    def mix(self, positions: Positions) -> Mix:
        """Return the share of each class, (classes,)."""
        classes = int(self.labels.max()) + 1
        return np.bincount(self.labels[positions], minlength=classes) / len(positions)

    @property
    def prior(self) -> Mix:
        """Share of each class over all clients."""
        return self.mix(np.concatenate(list(self.parts.values())))

    def bin(self, node: str, bin: int) -> Positions:
        """Return one bin of one client."""
        return self.parts[node][bin * self.size : (bin + 1) * self.size]


def make_deal(condition: Condition, alpha: float | None = None) -> Deal:
    """Return how the texts of a condition are split among clients, or would be by `niid_label`
    with that alpha.

    Raises ConfigError for other tasks.
    """
    task, method, nodes = condition.task, condition.method, condition.nodes
    if not isinstance(task, Text):
        raise ConfigError(
            f"`task: {task.type}` has no texts",
            "use a run on text, such as one of `quick`",
        )
    rule = condition.partition if alpha is None else NiidLabel(alpha=alpha)
    own = load(task.data, Setting(condition.seed, nodes, rule))
    labels, parts = own.columns.labels, own.parts
    sizes = [len(part) for part in parts.values()]
    return Deal(
        labels,
        parts,
        method.batch_size if isinstance(method, OnBins) else max(sizes),
        method.bins(min(sizes)),
    )


def distance(one: Mix, other: Mix) -> float:
    """Return the total variation distance, 0 to 1."""
    return float(np.abs(one - other).sum() / 2)


def clients(deal: Deal) -> pl.DataFrame:
    """Return a row per client and class: its share, and the client's skew and size."""
    prior = deal.prior
    mixes = [(node, len(part), deal.mix(part)) for node, part in deal.parts.items()]
    rows = [
        (node, size, label, share, distance(mix, prior))
        for node, size, mix in mixes
        for label, share in enumerate(mix)
    ]
    return pl.DataFrame(rows, schema=["client", "samples", "class", "share", "skew"], orient="row")


def bins(deal: Deal) -> pl.DataFrame:
    """Return a row per bin of a lap: the mean skew of the clients' bins, and that of all of them
    pooled.
    """
    prior, rows = deal.prior, []
    for bin in range(deal.bins):
        held = [deal.bin(node, bin) for node in deal.parts]
        alone = float(np.mean([distance(deal.mix(each), prior) for each in held]))
        rows.append((bin, alone, distance(deal.mix(np.concatenate(held)), prior)))
    return pl.DataFrame(rows, schema=["bin", "client_skew", "pooled_skew"], orient="row")


def cohorts(deal: Deal, rounds: pl.DataFrame) -> pl.DataFrame:
    """Return a row per closed cycle: the skew of its clients' bins, pooled."""
    prior, rows = deal.prior, []
    for cycle, version, bin, cohort in (
        rounds.sort("cycle").select("cycle", "model_version", "bin", "cohort").iter_rows()
    ):
        held = np.concatenate([deal.bin(member["trainer"], bin % deal.bins) for member in cohort])
        rows.append((cycle, version, distance(deal.mix(held), prior)))
    return pl.DataFrame(
        rows,
        schema={"cycle": pl.Int64, "model_version": pl.Int64, "skew": pl.Float64},
        orient="row",
    )


def drops(cohort_skew: pl.DataFrame, evaluations: pl.DataFrame) -> pl.DataFrame:
    """Return by how much the score fell at each evaluated commit, and the mean skew of its
    cycles.
    """
    pooled = cohort_skew.group_by(version=pl.col("model_version") + 1).agg(
        skew=pl.col("skew").mean()
    )
    fell = (
        evaluations.sort("version")
        .with_columns(drop=pl.col("score").shift(1) - pl.col("score"))
        .select("version", "drop")
    )
    return fell.join(pooled, on="version", maintain_order="left").drop_nulls()


def rank_correlation(table: pl.DataFrame, one: str, other: str) -> tuple[float, float] | None:
    """Return Spearman's rho and its p value; None for fewer than three rows or a constant
    column.
    """
    columns = table[one], table[other]
    if table.height < 3 or any(column.n_unique() < 2 for column in columns):
        return None
    found = spearmanr(columns[0].to_numpy(), columns[1].to_numpy())
    return float(found.statistic), float(found.pvalue)


def overview(deal: Deal, cohort_skew: pl.DataFrame, evaluations: pl.DataFrame) -> pl.DataFrame:
    """Return one row: mean skew of clients, bins, pooled bins and cohorts, and its rank
    correlation with falling scores.
    """
    held, each = bins(deal), clients(deal).unique("client")
    rho, p = rank_correlation(drops(cohort_skew, evaluations), "skew", "drop") or (None, None)
    largest = clients(deal).group_by("client").agg(pl.col("share").max())["share"].median()
    columns = {
        "clients": each.height,
        "largest_class": largest,
        "client_skew": each["skew"].mean(),
        "bin_skew": held["client_skew"].mean(),
        "pooled_bin_skew": held["pooled_skew"].mean(),
        "cohort_skew": cohort_skew["skew"].mean(),
        "rank_correlation": rho,
        "p": p,
    }
    return pl.DataFrame([columns])
