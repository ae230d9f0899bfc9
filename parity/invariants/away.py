"""Invariants that compare a run with its availability traces.

Without the file of the traces there is nothing to check.
"""

import polars as pl

from parity.derived.presence import known_traces
from parity.evidence import Run
from parity.rungs.trace_fidelity import check_traces
from parity.rungs.withheld_delivery import check_withheld
from parity.single import CheckResult


def check_beliefs(run: Run) -> CheckResult:
    """Check that no trainer gets an assignment while the aggregator knows that it is away."""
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
        f"`{trainer}` got id {key} at {stamp / 1e9:.6f}, when it was known to be away"
        for key, trainer, stamp in rows.iter_rows()
        if trainer in known and not known[trainer].available(max(0, stamp - notice_ns))
    ]
    return CheckResult(rows.height, faults)


def check_withholding(run: Run) -> CheckResult:
    """Check that the update of an absent trainer is withheld until the trainer is back."""
    if run.derived(known_traces) is None:
        return CheckResult(0)
    assigns, counted = check_traces(run), check_withheld(run)
    return CheckResult(assigns.n + counted.n, [*assigns.faults, *counted.faults])
