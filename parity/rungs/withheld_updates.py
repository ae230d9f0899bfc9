"""The delivery of withheld updates, and how long they wait."""

from collections.abc import Iterator, Mapping, Set
from typing import Any

import polars as pl

from flame.config.fleet.offline_work import cuts_uploads, offline_rule, ready_to_send
from flame.core.availability_trace import Trace
from parity.derived.assignment_ledger import ledger_of
from parity.derived.availability import known_traces, last_upload_start, without_traces
from parity.measures.statistics import mean
from parity.run_pair import Pair, Run, Window
from parity.rung import DIST, INV, PHYSICAL, Finding, measured, not_applicable, rung
from parity.rungs.lags import LATENESS_TOL_S
from parity.single_run_checks import CheckResult, check_each_run

Plain = dict[str, Any]


@rung(
    "C2w",
    "withheld_delivery",
    stage=6,
    tier=INV,
    needs="accepted.staleness accepted.interval_ns dispatch.up_ns",
    reads="withheld dispatch intrusion peer straggler",
    upstream="U3 C3",
)
def withheld_delivery(pair: Pair, window: Window) -> Finding:
    """A withheld update is released at the next available instant of its client, with its true
    staleness, and is never lost.

    Otherwise the simulation gets results from phones that are off. Updates that were given up, or
    still open when the run ended, may be missing.
    """
    return check_each_run(pair.runs, check_withheld, "withheld updates")


def check_withheld(run: Run) -> CheckResult:
    """Check that withheld updates are released at the right time and with the right staleness."""
    known = run.derived(known_traces)
    ups = run.frame("dispatch", "id", "up_ns", "work_ns").unique("id")
    withheld = (
        run.frame("withheld")
        .sort("_seq")
        .join(ups, on="id", how="left", maintain_order="left")
        .rows(named=True)
    )
    updates = run.frame("accepted", "id", "staleness", "interval_ns", "cycle", "model_version")
    released = {
        row["id"]: row
        for row in updates.filter(pl.col("id").is_in([row["id"] for row in withheld])).rows(
            named=True
        )
    }
    lost = _lost_rows(run) if len(released) < len(withheld) else set()
    faults = [
        f"id {row['id']} of `{row['trainer']}` {fault}"
        for row in withheld
        for fault in _of_one(run, row, known, released, lost)
    ]
    taken = sum(row["id"] in released for row in withheld)
    return CheckResult(
        len(withheld), faults, f"{taken} of {len(withheld)} withheld updates were released"
    )


def _of_one(
    run: Run,
    row: Plain,
    known: Mapping[str, Trace] | None,
    released: Mapping[int, Plain],
    lost: Set[int],
) -> Iterator[str]:
    if known is not None and (counts := _counts(run, row, known[row["trainer"]])) != row["due_ns"]:
        yield (
            f"counts at {row['due_ns'] / 1e9:.6f}, by its client's trace at"
            f" {'-' if counts is None else f'{counts / 1e9:.6f}'}"
        )
    update = released.get(row["id"])
    if update is None:
        if row["id"] in lost:
            yield f"was due at {row['due_ns'] / 1e9:.6f} and never released"
        return
    age = _age(run, row, update)
    if abs(update["staleness"] - age) > 1e-9:
        yield f"has staleness {update['staleness']:g}, it is {age:g}"


def _counts(run: Run, withheld: Plain, trace: Trace) -> int | None:
    """Return when a withheld update should count: once its client is back, plus the upload."""
    work_ns = withheld["work_ns"] or 0  # older runs lack it, and their work never pauses
    start = withheld["done_ns"] - withheld["up_ns"] - work_ns
    back = ready_to_send(offline_rule(run.condition), trace, start, work_ns)
    if cuts_uploads(run.condition):
        back = last_upload_start(trace, start + work_ns, back, withheld["up_ns"])
    return None if back is None else back + withheld["up_ns"]


def _lost_rows(run: Run) -> set[int]:
    """Return the ids of lost updates.

    An update is lost if it was never released, but a later one was: later by its stamp, or from the
    same client.
    """
    rows = run.derived(ledger_of).rows.select(
        "id", "due_ns", "ends", later=pl.col("seq") < pl.col("seq").max().over("trainer")
    )
    last = run.rounds["stamp_ns"].max()
    overtaken = (
        pl.col("due_ns") < last
        if run.condition.tier == "exact" and isinstance(last, int)
        else pl.lit(False)
    )
    return set(rows.filter((pl.col("ends") == 0) & (overtaken | pl.col("later")))["id"])


def _age(run: Run, row: Plain, update: Plain) -> float:
    """Return the staleness of an update at its release, in the unit of the condition.

    row: its dispatch.
    """
    start, end = update["interval_ns"]
    ages = {
        "version": update["model_version"] - row["model_version"],
        "cycle": update["cycle"] - row["cycle"],
        "stamp": (end - start) / 1e9,
    }
    return float(ages[run.condition.staleness_unit])


# ---- How long withheld updates wait.


MOST_S = 10.0


@rung(
    "A8",
    "withheld_wait",
    stage=2,
    tier=DIST,
    domain=PHYSICAL,
    needs="task_send.id dispatch.id",
    reads="withheld",
    upstream="A6",
    alone=True,
    unless=without_traces,
)
def withheld_wait(pair: Pair, window: Window) -> Finding:
    """A withheld update is sent when the trace has its client back, by the clock of each run.

    A client that waits on another clock holds its update for minutes, or not at all.

    Tolerance: a mean difference of 10 s of trace time, and at least 0.25 s.
    """
    tolerance = max(LATENESS_TOL_S, MOST_S / pair.condition.availability.time_scale)
    waits = {run.side: _waits(run) for run in pair.runs}
    empty = [side for side, frame in waits.items() if not frame.height]
    if empty:
        return not_applicable(f"{' and '.join(empty)}: no withheld update was sent")
    return measured(
        *(
            mean(
                frame["observed"],
                frame["expected"],
                tolerance,
                name=f"mean wait in {side}",
                aligned=True,
            )
            for side, frame in waits.items()
        )
    )


def _waits(run: Run) -> pl.DataFrame:
    """Return the observed and expected seconds until each withheld update is first sent."""
    sent = run.frame("task_send", "id", "_t_ns").group_by("id").agg(sent_ns=pl.col("_t_ns").min())
    held = (
        run.frame("withheld").sort("_seq").join(sent, on="id", how="inner", maintain_order="left")
    )
    return held.select(
        observed=(pl.col("sent_ns") - pl.col("done_ns")) / 1e9,
        expected=(pl.col("due_ns") - pl.col("done_ns")) / 1e9,
    )
