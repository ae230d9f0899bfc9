"""What the server believed, against the traces."""

from collections.abc import Iterator

import polars as pl

from parity.derived.pools import pools
from parity.derived.presence import available_at, traces_of, without_absences
from parity.evidence import Pair, Run, Window
from parity.measures.tables import in_order
from parity.rung import DIST, Finding, failed, passed, rung, skipped

TOL = 0.05


@rung(
    "A7",
    "known_availability",
    stage=2,
    tier=DIST,
    needs=(
        "selection.eligible selection.eligible_fp selection.chosen dispatch.trainer dispatch.up_ns"
        " accepted.due_ns agg_round.cohort"
    ),
    reads="intrusion peer presence scheduled straggler",
    upstream="A3",
    over="cycles",
    alone=True,
    unless=without_absences,
)
def known_availability(pair: Pair, window: Window) -> Finding:
    """The eligible clients are those who are free and available by their traces, as far as the
    awareness policy lets the server know, and by the recorded answers of a rule.

    Each selection and each released update is checked in both runs. An update must be sent while
    its client is there. Wrong assignments show here too; `single_assignment` and
    `update_accounting` tell the two apart.

    Tolerance in the fidelity tier: 0.05 of the population, and 0.05 of the updates.
    """
    n, effect, faults = 0, 0.0, list[str]()
    for run in pair.runs:
        table = pools(run, window).table
        if not table.height:
            return skipped(
                f"{run.side} has no selections, or too many clients and selections to check"
            )
        sent = _sending_times(run, window)
        away = list(_away(run, sent))
        gap = (pl.col("size") - pl.col("eligible")).abs() / pl.max_horizontal(
            pl.lit(1), "candidates"
        )
        n = n + table.height + sent.height
        effect = max(effect, table.select(gap.mean()).item(), len(away) / max(1, sent.height))
        faults += [f"{run.side}: {fault}" for fault in (*_wrong_beliefs(table), *away)]
    if faults if pair.exact else effect > TOL:
        first = (
            faults[0]
            if faults
            else f"the sizes of the pools are wrong by {effect:.0%} of the clients"
        )
        return failed(
            f"{len(faults)} of {n} contradict the traces: {first}",
            effect=effect,
            tol=TOL,
            n=n,
            detail=faults[:5],
        )
    return passed(
        f"{n} selections and updates, {len(faults)} contradict the traces",
        effect=effect,
        tol=TOL,
        n=n,
    )


def _wrong_beliefs(table: pl.DataFrame) -> Iterator[str]:
    wrong = in_order(table).filter(pl.col("fingerprint").ne_missing(pl.col("written")))
    for row in wrong.iter_rows(named=True):
        yield (
            "selection {number} (cycle {cycle}): {eligible} eligible, by traces and ledger {size},"
            " or others".format(**row)
        )


def _sending_times(run: Run, window: Window) -> pl.DataFrame:
    """id, client and the modelled instant of sending, `stamp`, of each released update."""
    legs = run.frame("dispatch", "id", "up_ns").unique("id", keep="first")
    released = window.in_cycles(run.frame("accepted", "cycle", "id", "trainer", "due_ns"))
    known = in_order(released).join(legs, on="id", maintain_order="left")
    return known.select("number", "id", "trainer", stamp=pl.col("due_ns") - pl.col("up_ns"))


def _away(run: Run, sent: pl.DataFrame) -> Iterator[str]:
    known = run.derived(traces_of)
    parts = sent.partition_by("trainer", as_dict=True)
    away = [
        own.filter(~available_at(known[str(node)], own["stamp"].to_numpy()))
        for (node,), own in parts.items()
        if node in known
    ]
    for _, key, client, stamp in pl.concat([sent.clear(), *away]).sort("number").iter_rows():
        when = f"{stamp / 1e9:.3f}, when its client is away by the trace"
        yield f"id {key} of `{client}` is sent at {when}"
