"""What the server believed, and when clients were absent, against the traces."""

from collections.abc import Iterator
from typing import Any

import polars as pl

from flame.config.fleet.offline_work import OfflineWork, cuts_uploads, offline_rule, ready_to_send
from flame.core.availability_trace import NEVER, Trace
from flame.core.time import in_seconds
from parity.derived.availability import (
    NO_TIME,
    available_at,
    last_upload_start,
    next_available_at,
    traces_of,
    without_absences,
)
from parity.derived.eligible_clients import pools
from parity.measures.exact_comparison import in_order
from parity.run_pair import Pair, Run, Window
from parity.rung import DIST, INV, Finding, failed, passed, rung, skipped
from parity.single_run_checks import CheckResult, check_each_run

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


# ---- Absences against the traces.


@rung(
    "A6",
    "trace_fidelity",
    stage=2,
    tier=INV,
    needs="dispatch.stamp_ns dispatch.due_ns dispatch.delay_ns dispatch.up_ns",
    reads="withheld",
    upstream="A5",
    unless=without_absences,
)
def trace_fidelity(pair: Pair, window: Window) -> Finding:
    """The update of a client that is away is withheld until the trace has it back, and no other
    update is.

    An absence that is counted on another clock looks plausible everywhere. Each assign is checked
    against the trace: *missed* means away and not withheld, *spurious* means withheld and not away.
    With `dropouts: drop`, a client that leaves during its upload is away too.
    """
    return check_each_run(pair.runs, check_traces, "assigns")


def check_traces(run: Run) -> CheckResult:
    """Check that the due of each assignment agrees with the trace of its client."""
    known, rule = run.derived(traces_of), offline_rule(run.condition)
    withheld = run.frame("withheld").select("id", held="due_ns").unique("id", keep="last")
    rows = run.frame(
        "dispatch", "_seq", "id", "trainer", "stamp_ns", "delay_ns", "up_ns", "due_ns", "work_ns"
    ).sort("_seq")
    rows = in_order(
        rows.with_columns(done=pl.col("stamp_ns") + pl.col("delay_ns") - pl.col("up_ns"))
    ).join(withheld, on="id", how="left")
    parts = rows.partition_by("trainer", as_dict=True)
    asked = [
        rows.clear().with_columns(back="done"),
        *(_assigns(own, known.get(str(node)), rule) for (node,), own in parts.items()),
    ]
    expected = pl.concat(asked)
    if cuts_uploads(run.condition):
        uploads = expected.select("trainer", "done", "back", "up_ns").iter_rows()
        starts = [last_upload_start(known.get(node, NEVER), *times) for node, *times in uploads]
        expected = expected.with_columns(back=pl.Series(starts, dtype=pl.Int64))
    expected = expected.with_columns(counts=pl.col("back") + pl.col("up_ns")).sort("number")
    there = pl.col("back").eq_missing(pl.col("done"))
    in_time = pl.col("counts").eq_missing(pl.coalesce("held", "due_ns"))
    wrong = expected.filter(~((pl.col("held").is_null() == there) & in_time))
    faults = [_fault(row) for row in wrong.iter_rows(named=True)]
    matched = expected.filter(pl.col("held") == pl.col("counts")).height
    return CheckResult(rows.height, faults, f"{matched} withheld updates as the trace says")


def _assigns(assigns: pl.DataFrame, trace: Trace | None, rule: OfflineWork) -> pl.DataFrame:
    """Return the assignments of one client with `back`: when it can send, null for never."""
    if trace is None:
        return assigns.with_columns(back=pl.lit(None, pl.Int64))
    if rule != "continue":
        works = assigns.select("done", "work_ns").iter_rows()
        ready = [ready_to_send(rule, trace, done - work_ns, work_ns) for done, work_ns in works]
        return assigns.with_columns(back=pl.Series(ready, dtype=pl.Int64))
    back = pl.Series(next_available_at(trace, assigns["done"].to_numpy()))
    return assigns.with_columns(back=pl.when(back < NO_TIME).then(back))


def _fault(row: dict[str, Any]) -> str:
    """Return what is wrong with an assignment, in words."""
    who, done = f"id {row['id']} of `{row['trainer']}`", f"{in_seconds(row['done']):.3f}"
    if row["held"] is not None and row["back"] == row["done"]:
        return f"{who} is withheld at {done} (spurious): by the trace its client is available"
    if row["held"] is None and row["back"] != row["done"]:
        return f"{who} isn't withheld at {done} (missed): by the trace its client is away"
    return (
        f"{who} counts at {in_seconds(row['due_ns']):.3f}, by the trace at"
        f" {_describe(row['counts'])}"
    )


def _describe(back: int | None) -> str:
    return "no time" if back is None else f"{in_seconds(back):.3f}"
