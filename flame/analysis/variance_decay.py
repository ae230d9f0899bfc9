"""How the variance V falls within a bin, and where other commit rules would have committed.

The rules are those of `flame.policies.commit`, applied to recorded values. A bin is only known up
to its commit, so a rule that would have waited longer gives `open`.
"""

from collections.abc import Sequence
from typing import Any

import polars as pl
from pydantic import TypeAdapter, ValidationError

from flame.config.errors import explaining
from flame.errors import ConfigError
from flame.policies.commit import KEEP, BinView, Commit, first_match
from flame.policies.policy import Frozen

BIN = ("round", "bin")
OPEN = "open"
STEP = 1.04
"""The least ratio of two iterations that are drawn; the first 25 all are."""


class Rules(Frozen):
    """Commit rules; the first match counts."""

    commit: tuple[Commit, ...]


def decay(rounds: pl.DataFrame, bins: int | None = None) -> pl.DataFrame:
    """Return a row per close with a V: nth_bin (counted over the run), round, bin, iteration, n
    uploads, variance, reason, and the `first` V of its bin.

    bins: include only the first so many. The last bin may be incomplete; its `complete` is then
        false.
    """
    order = rounds.sort("cycle").with_columns(nth_bin=(pl.struct(BIN).rle_id()).cast(pl.Int64))
    held = order.with_columns(complete=pl.col("committed").any().over("nth_bin")).filter(
        pl.col("variance").is_not_null()
    )
    table = held.select(
        "nth_bin",
        *BIN,
        "iteration",
        pl.col("pool").alias("n"),
        "variance",
        "threshold",
        "committed",
        "reason",
        "complete",
        first=pl.col("variance").first().over("nth_bin"),
    )
    return table if bins is None else table.filter(pl.col("nth_bin") < bins)


def mean_decay(table: pl.DataFrame) -> pl.DataFrame:
    """Return how V falls in a typical bin. A row per iteration has the number of bins that reached
    it, their mean n, and median and quartiles.

    The median of V itself would flatten, since bins with a low V commit and drop out. So each bin
    counts with its V relative to its own first one, times the median of all first ones.
    """
    relative = table.filter(pl.col("first") > 0).with_columns(
        relative=pl.col("variance") / pl.col("first")
    )
    start = relative.filter(pl.col("iteration") == pl.col("iteration").min())["first"].median()
    v = pl.col("relative") * pl.lit(start, pl.Float64)
    return (
        relative.group_by("iteration")
        .agg(
            bins=pl.len(),
            n=pl.col("n").mean(),
            low=v.quantile(0.25, "linear"),
            median=v.median(),
            high=v.quantile(0.75, "linear"),
        )
        .sort("iteration")
    )


def drawn_decay(rounds: pl.DataFrame, bins: int | None = None) -> pl.DataFrame:
    """Return the rows of `mean_decay` that a logarithmic axis can tell apart, with six digits."""
    step = (pl.col("iteration") + 1).log(STEP).floor()
    is_shown = step != pl.col("iteration").cast(pl.Float64).log(STEP).floor()
    shown = mean_decay(decay(rounds, bins)).filter(is_shown)
    digits = pl.col("n", "low", "median", "high").round_sig_figs(6)
    return shown.with_columns(pl.col("bins").cast(pl.Int64), digits)


def reasons(rounds: pl.DataFrame) -> pl.DataFrame:
    """Return how often each reason for closing a cycle occurred, the most frequent first."""
    return (
        rounds.group_by("reason")
        .agg(closes=pl.len())
        .sort("closes", "reason", descending=[True, False])
    )


def parse(text: str) -> tuple[Commit, ...]:
    """Parse rules such as `plateau,patience=3,eps=0.15;cap,max=20`. Raises ConfigError."""
    entries = [_entry(part) for part in text.split(";") if part.strip()]
    if not entries:
        raise ConfigError(
            f"`{text}` has no commit rule", "write it like `variance,threshold=0.3;cap,max=20`"
        )
    with explaining(Rules, {"commit": entries}, lambda _: f" in `{text}`"):
        return Rules.model_validate({"commit": entries}).commit


def _entry(text: str) -> dict[str, Any]:
    name, *numbers = (part.strip() for part in text.split(","))
    pairs = [number.partition("=") for number in numbers]
    odd = next((key for key, sign, _ in pairs if not sign), None)
    if odd is not None:
        raise ConfigError(
            f"`{odd}` in `{text}` doesn't have the form `key=value`", "write it like `cap,max=20`"
        )
    return {"type": name} | {key.strip(): _number(value) for key, _, value in pairs}


def _number(text: str) -> int | float | str:
    try:
        found: int | float = TypeAdapter(int | float).validate_python(text)
    except ValidationError:
        return text
    return found


def stops(table: pl.DataFrame, rules: Sequence[Commit]) -> pl.DataFrame:
    """Return where these rules would have committed each bin: iteration, n, variance, reason;
    `open` if not before its last close.
    """
    rows = []
    for (number,), closes in table.filter("complete").group_by(["nth_bin"], maintain_order=True):
        last = int(closes["iteration"].max())  # type: ignore[arg-type]
        rows.append((number, *_stop(closes.sort("iteration"), rules), last))
    kinds = {
        "nth_bin": pl.Int64(),
        "iteration": pl.Int64(),
        "n": pl.Int64(),
        "variance": pl.Float64(),
        "reason": pl.String(),
        "was": pl.Int64(),
    }
    return pl.DataFrame(rows, schema=kinds, orient="row")


def _stop(closes: pl.DataFrame, rules: Sequence[Commit]) -> tuple[int, int, float, str]:
    states: list[Any] = [None] * len(rules)
    for iteration, n, variance in closes.select("iteration", "n", "variance").iter_rows():
        reason, states = first_match(rules, BinView(iteration, n, variance), states)
        if reason != KEEP:
            return iteration, n, variance, reason
    return iteration, n, variance, OPEN


def compare_rules(table: pl.DataFrame, named: dict[str, Sequence[Commit]]) -> pl.DataFrame:
    """Return a row per set of rules: number of bins, committed earlier, at the same close, or open;
    mean iteration and V at the commit.
    """
    rows = []
    for name, rules in named.items():
        found = stops(table, rules)
        known = found.filter(pl.col("reason") != OPEN)
        earlier = known.filter(pl.col("iteration") < pl.col("was"))
        same, still_open = known.height - earlier.height, found.height - known.height
        means = known["iteration"].mean(), known["variance"].mean()
        rows.append((name, found.height, earlier.height, same, still_open, *means))
    kinds = {name: pl.Int64() for name in ("bins", "earlier", "same", "open")}
    schema = {
        "rules": pl.String(),
        **kinds,
        "mean_iteration": pl.Float64(),
        "mean_variance": pl.Float64(),
    }
    return pl.DataFrame(rows, schema=schema, orient="row")
