"""What the result of a run rests on: how many clients have trained, and its longest round."""

from dataclasses import dataclass

import polars as pl

from flame.analysis.learning_curve import in_sequence
from flame.config.rounds import pools_samples
from flame.config.wording.terms import is_in_rounds
from flame.core.time import in_seconds
from flame.store.rundir import RunDir

FAR_LONGER = 5
"""A round dominates if it takes over half of the run, and so many times the mean of the others."""


@dataclass(frozen=True, slots=True)
class LongRound:
    """A round that is most of its run. number: counted from 1.

    offline: the client for whose return it has mostly waited; None if it hasn't, or if the run's
        telemetry is too little to tell.
    """

    number: int
    seconds: float
    share: float
    offline: str | None

    def __str__(self) -> str:
        seconds = f"{self.seconds:,.0f}" if self.seconds >= 100 else f"{self.seconds:.3g}"
        text = f"round {self.number} took {seconds} s, {100 * self.share:.0f} % of the time"
        if self.offline is None:
            return text
        wait = f"waiting for the offline client {self.offline}"
        return f"{text}, {wait} (`dropouts: drop` doesn't wait)"


@dataclass(frozen=True, slots=True)
class Basis:
    """trained: the clients whose updates have counted, of all `clients`. updates: their number."""

    trained: int
    clients: int
    updates: int
    long_round: LongRound | None

    @property
    def has_few_clients(self) -> bool:
        """Whether random draws of as many updates would have come from over twice the clients."""
        expected = self.clients * (1 - (1 - 1 / self.clients) ** self.updates)
        return 2 * self.trained < expected

    @property
    def extremes(self) -> dict[str, str]:
        """What tables and the portal note, by its kind."""
        few = (
            f"all {self.updates:,} updates came from {self._share}" if self.has_few_clients else ""
        )
        found = {"few clients": few, "long round": str(self.long_round or "")}
        return {kind: text for kind, text in found.items() if text}

    def __str__(self) -> str:
        return "; ".join(map(str, filter(None, [f"{self._share} trained", self.long_round])))

    @property
    def _share(self) -> str:
        return f"{self.trained:,} of {self.clients:,} clients"


def basis_of(run: RunDir) -> Basis | None:
    """Return what a run rests on; None before its first round. Raises TelemetryError."""
    rounds = in_sequence(
        run.telemetry.frame("agg_round", "_seq", "stamp_ns", "cohort", "committed")
    )
    if is_in_rounds(run.condition) and not rounds["committed"].all():
        rounds = _without_steps(rounds)
    if not rounds.height:
        return None
    updates = _updates(rounds)
    clients = run.condition.clients
    trained = clients if pools_samples(run.condition) else updates["trainer"].n_unique()
    return Basis(trained, clients, updates.height, _long_round(run, rounds))


def _without_steps(closes: pl.DataFrame) -> pl.DataFrame:
    """Count the updates of a scheduler's calls that are no rounds with the round that follows."""
    version = pl.col("committed").cum_sum() - pl.col("committed")
    rounds = closes.group_by(version.alias("version"), maintain_order=True).agg(
        pl.last("stamp_ns", "committed"), pl.col("cohort").explode().drop_nulls()
    )
    return rounds.filter("committed")


def _updates(rounds: pl.DataFrame) -> pl.DataFrame:
    return rounds["cohort"].explode().drop_nulls().struct.unnest()


def _long_round(run: RunDir, rounds: pl.DataFrame) -> LongRound | None:
    ends: list[int] = rounds["stamp_ns"].to_list()
    lengths = [end - start for start, end in zip([0, *ends], ends, strict=False)]
    longest = max(lengths)
    others, place = ends[-1] - longest, lengths.index(longest)
    if longest <= others or longest * (len(ends) - 1) <= FAR_LONGER * others:
        return None
    # Only the part of an absence that lies in this round has made it long.
    away_since = pl.max_horizontal("done_ns", ends[place] - longest)
    waits = run.telemetry.frame("withheld", "id", "trainer", "done_ns", "due_ns").filter(
        pl.col("due_ns") <= ends[place], 2 * (pl.col("due_ns") - away_since) > longest
    )
    awaited = waits.filter(pl.col("id").is_in(_updates(rounds[place])["id"].to_list()))
    offline = awaited.sort("due_ns")["trainer"][-1] if awaited.height else None
    return LongRound(place + 1, in_seconds(longest), longest / ends[-1], offline)
