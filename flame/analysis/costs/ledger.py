"""Adds up the costs of a run (`flame.cumulative_costs`), cycle by cycle.

An amount counts in the cycle in which the server dealt with it: a download when it was sent,
and an upload when the update was accepted, rejected or given up. Work and energy count as they are
spent (`flame.roles.timing.energy_and_flops`). An update that arrives while the server works counts
at once, with its planned size. The cost of a model is that of the cycles up to its commit, so it
doesn't depend on what the run did afterwards. Stamps couldn't decide that, because the next round
begins at the stamp of the commit.

Weights that were sent again to restarted clients don't count. Dropped assignments and a
selector's questions count as modelled. Most costs need telemetry level `full`.

The passes of an open job follow from its declared steps. If a user's loop makes fewer or more, open
jobs are taken to do as the arrived ones did. Where that was too much, the curve stays level until
the difference is made up. Work and energy stay as they were charged.
"""

from collections import Counter
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np
import polars as pl
from numpy.typing import NDArray

from flame.analysis.costs.job_table import COUNTED
from flame.analysis.costs.job_timelines import jobs_of
from flame.analysis.costs.measured_phases import phase
from flame.cumulative_costs import BYTES, COSTS, CumulativeCost, share_of_passes
from flame.store.rundir import RunDir
from flame.telemetry.columns import schema

RESEND = "resend"
KINDS = (
    "dispatch",
    "trainer_round",
    "comm",
    "accepted",
    "straggler",
    "voided",
    "poll",
    "intrusion",
)
"""The records that it reads, besides `agg_round`."""
MESSAGES = {"download": "message_bytes", "upload": "message_bytes"}
OTHER_TRAFFIC = {
    "poll": "down_bytes",
    "straggler": "up_bytes",
    "voided": "up_bytes",
    "agg_round": "server_bytes",
}
UNREPORTED_TRAFFIC = {"poll": "unreported_down_bytes", "update": "unreported_up_bytes"}
KINDS_SENT = {
    "full": "models down",
    "delta": "changes of the model down",
    "replay": "logs of steps down",
    "none": "jobs without a model down",
    "poll": "models for questions down",
    "update": "updates up",
    "straggler": "dropped updates up",
    "voided": "lost updates up",
    "agg_round": "between servers",
}
"""The words for each kind of payload, and for the other sources of bytes."""


COMBINING: dict[str, np.ufunc] = {"sum": np.add, "max": np.maximum}
Numbers = NDArray[Any]


class CountedRecords(NamedTuple):
    """The rows of some records that count, and the cycle of each.

    These are arrays, since queries of polars would take most of the time of opening a small run.
    """

    records: pl.DataFrame
    rows: Numbers
    cycles: Numbers

    def amounts(self, field: str) -> pl.Series:
        whole = self.records[field]
        return whole[self.rows] if len(self.rows) else whole.head(0)


class CostLedger:
    """The costs of a run. closes: its records `agg_round`, in order."""

    def __init__(self, run: RunDir, closes: pl.DataFrame) -> None:
        self._run, self._frame, self._closes = run, run.telemetry.frame, closes

    def totals(self, *, are_wanted: bool = True) -> pl.DataFrame:
        """Return a row for each closed cycle, with a column for each cost until its close."""
        columns = []
        for cost in COSTS:
            total = self._total(cost) if are_wanted else None
            if total is not None and (total.sum() or not cost.is_optional):
                columns.append(total)
            elif not cost.is_optional:
                dtype = pl.Int64 if cost.scales == BYTES else pl.Float64
                columns.append(pl.Series(cost.column, [None] * self._closes.height, dtype))
        return pl.DataFrame(columns)

    def traffic(self, cycles: int) -> dict[str, int]:
        """Split the cost `bytes` of the first so many cycles by `KINDS_SENT`."""
        sums, closed = Counter[str](), {*self._closes["cycle"].head(cycles)}
        for name, field in (MESSAGES | OTHER_TRAFFIC).items():
            source = self._sources[name]
            kinds = source.amounts("payload") if name in MESSAGES else [name] * len(source.rows)
            for kind, amount, cycle in zip(
                kinds, source.amounts(field), source.cycles, strict=True
            ):
                sums[kind] += amount if amount and cycle in closed else 0
        for kind, field in UNREPORTED_TRAFFIC.items():
            sums[kind] += int(self._closes[field].head(cycles).sum())
        return {KINDS_SENT.get(kind, kind): total for kind, total in sorted(sums.items()) if total}

    def _total(self, cost: CumulativeCost) -> pl.Series | None:
        """Returns None if an amount wasn't recorded."""
        if cost.needs_full and self._run.world.level != "full":
            return None
        places = [amount.split(".") for amount in cost.amounts]
        parts = [self._sources[source].amounts(field) for source, field in places]
        if any(part.null_count() for part in parts):
            return None
        amounts = np.concatenate([part.to_numpy() for part in parts])
        cycles = np.concatenate([self._sources[source].cycles for source, _ in places])
        closed, combine = self._sources["agg_round"].cycles, COMBINING[cost.total]
        by_cycle = np.zeros(1 + max(cycles.max(initial=0), closed.max(initial=0)), amounts.dtype)
        combine.at(by_cycle, cycles, amounts)
        # The passes and uploads of open jobs are estimates, and these may then report fewer.
        return pl.Series(cost.column, np.maximum.accumulate(combine.accumulate(by_cycle[closed])))

    @cached_property
    def _sources(self) -> dict[str, CountedRecords]:
        messages, work, stragglers = map(self._frame, ("comm", "trainer_round", "straggler"))
        messages = messages.with_columns(COUNTED)
        is_new = messages["payload"] != RESEND
        down, up = (is_new & (messages["direction"] == way) for way in ("down", "up"))
        dropped = _in_own_cycles(stragglers, stragglers["dropped"])
        flat = (name for name, dtype in schema("dispatch").items() if not dtype.is_nested())
        sent = self._frame("dispatch", *flat)
        handled = self._handled(sent, dropped.amounts("id").to_numpy())
        added = pl.col("server_bytes", "unreported_passes", *UNREPORTED_TRAFFIC.values())
        closes = self._closes.with_columns(added.fill_null(0))
        arrived = _in_cycles(work.with_columns(compute_s=phase("compute")), handled)
        return {
            "agg_round": _in_own_cycles(_with_likely_passes(closes, arrived)),
            "dispatch": _in_own_cycles(sent),
            "download": _in_cycles(messages, _ids_and_cycles(sent), down),
            "poll": _in_own_cycles(self._frame("poll")),
            "straggler": dropped,
            "voided": _in_own_cycles(self._frame("voided")),
            "trainer_round": arrived,
            "upload": _in_cycles(messages, handled, up),
        }

    def _handled(self, sent: pl.DataFrame, dropped: Numbers) -> Numbers:
        """Return id and cycle (n, 2) of the assignments whose clients' records count."""
        released = _ids_and_cycles(self._frame("accepted", "id", "cycle"))
        ended = [released[:, 0], dropped, self._frame("voided", "id")["id"].to_numpy()]
        unended = sent["id"].filter(~np.isin(sent["id"].to_numpy(), np.concatenate(ended)))
        has_left = self._frame("peer", "up")["up"].not_().any()
        by_cycle = jobs_of(self._run, unended).given_up if has_left and len(unended) else {}
        rows = [(number, cycle) for cycle, jobs in by_cycle.items() for number, _ in jobs]
        return np.concatenate([released, np.array(rows, np.int64).reshape(-1, 2)])


def _with_likely_passes(closes: pl.DataFrame, arrived: CountedRecords) -> pl.DataFrame:
    """Correct `unreported_passes` by the `share_of_passes` at each close."""
    planned, cycles = closes["unreported_passes"].to_numpy().cumsum(), closes["cycle"].to_numpy()
    if not planned.any():
        return closes
    by_cycle = np.bincount(arrived.cycles, arrived.amounts("passes").to_numpy(), cycles.max() + 1)
    shares = [
        *map(share_of_passes, by_cycle.cumsum()[cycles], closes["arrived_passes"], strict=False)
    ]
    likely = np.rint(planned * shares).astype(np.int64)
    return closes.with_columns(unreported_passes=pl.Series(np.diff(likely, prepend=0)))


def _ids_and_cycles(records: pl.DataFrame) -> Numbers:
    return np.column_stack([records["id"].to_numpy(), records["cycle"].to_numpy()])


def _rows_of(records: pl.DataFrame, wanted: pl.Series | None) -> Numbers:
    return np.arange(records.height) if wanted is None else np.flatnonzero(wanted.to_numpy())


def _in_own_cycles(records: pl.DataFrame, wanted: pl.Series | None = None) -> CountedRecords:
    rows = _rows_of(records, wanted)
    return CountedRecords(records, rows, records["cycle"].to_numpy()[rows])


def _in_cycles(
    records: pl.DataFrame, assignments: Numbers, wanted: pl.Series | None = None
) -> CountedRecords:
    """Count one record of each assignment, since a restarted client may have repeated it."""
    rows = _rows_of(records, wanted)
    recorded, first = np.unique(records["id"].to_numpy()[rows], return_index=True)
    ids, cycles = assignments[np.isin(assignments[:, 0], recorded)].T
    return CountedRecords(records, rows[first[np.searchsorted(recorded, ids)]], cycles)
