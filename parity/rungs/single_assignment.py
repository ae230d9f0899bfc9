"""Overlapping assignments."""

from parity.derived.ledger import ledger_of
from parity.evidence import Pair, Run, Window
from parity.rung import INV, Finding, rung
from parity.single import CheckResult, check_each_run


@rung(
    "R1",
    "single_assignment",
    stage=3,
    tier=INV,
    needs="dispatch.id accepted.id agg_round.cohort",
    reads="intrusion peer straggler",
    upstream="S2",
)
def single_assignment(pair: Pair, window: Window) -> Finding:
    """A client has at most one assignment at a time.

    A slot is held from the dispatch until a cycle closes, or until the update is refused, dropped
    or given up. With `refill: at_arrival` it is held until the update is accepted.
    """
    return check_each_run(pair.runs, check_overlaps, "dispatches")


def check_overlaps(run: Run) -> CheckResult:
    """Check that no client gets an assignment before its previous one has ended."""
    ledger = run.derived(ledger_of)
    faults = [
        f"cycle {row['cycle']}: `{row['trainer']}` got id {row['id']} while id {row['before_id']}"
        f" (of cycle {row['before_cycle']}) was open"
        for row in ledger.successions().filter("overlaps").iter_rows(named=True)
    ]
    return CheckResult(
        ledger.rows.height,
        [*(f"id {twice} was dispatched twice" for twice in ledger.twice), *faults],
    )
