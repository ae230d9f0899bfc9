"""Invariants that compare a run with its availability traces, and with the answers of its rule.

Without the file of the traces there is nothing to check.
"""

import polars as pl

from parity.derived.availability import by_rule, known_traces
from parity.run_pair import Run
from parity.rungs.known_availability import check_traces
from parity.rungs.withheld_updates import check_withheld
from parity.single_run_checks import CheckResult


def check_beliefs(run: Run) -> CheckResult:
    """Check that no client gets an assignment while the server knows that it is away."""
    traced, ruled = _check_traced(run), _check_ruled(run)
    return CheckResult(max(traced.n, ruled.n), [*traced.faults, *ruled.faults])


def _check_ruled(run: Run) -> CheckResult:
    if (changes := run.derived(by_rule)).is_empty():
        return CheckResult(0)
    sent = run.frame("dispatch", "_seq", "id", "trainer").select("id", seq="_seq", node="trainer")
    found = sent.sort("seq").join_asof(changes, on="seq", by="node", check_sortedness=False)
    faults = [
        f"`{client}` got id {key}, when `online` of the system model kept it out"
        for key, client in found.filter(~pl.col("online")).select("id", "node").iter_rows()
    ]
    return CheckResult(sent.height, faults)


def _check_traced(run: Run) -> CheckResult:
    known = run.derived(known_traces)
    if known is None or run.condition.awareness == "none":
        return CheckResult(0)
    rows = (
        run.frame("dispatch", "_seq", "id", "trainer", "stamp_ns")
        .sort("_seq")
        .select("id", "trainer", pl.col("stamp_ns").cum_max())
        .drop_nulls()
    )
    notice_ns = run.condition.notice_ns
    faults = [
        f"`{client}` got id {key} at {stamp / 1e9:.6f}, when it was known to be away"
        for key, client, stamp in rows.iter_rows()
        if client in known and not known[client].available(max(0, stamp - notice_ns))
    ]
    return CheckResult(rows.height, faults)


def check_withholding(run: Run) -> CheckResult:
    """Check that the update of an absent client is withheld until the client is back."""
    if run.derived(known_traces) is None:
        return CheckResult(0)
    assigns, counted = check_traces(run), check_withheld(run)
    return CheckResult(assigns.n + counted.n, [*assigns.faults, *counted.faults])
