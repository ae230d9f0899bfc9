"""The delivery of withheld updates."""

from collections.abc import Iterator, Mapping, Set
from typing import Any

import polars as pl

from flame.config.fleet.offline import cuts_uploads, offline_rule, ready_to_send
from flame.core.trace import Trace
from parity.derived.ledger import ledger_of
from parity.derived.presence import known_traces, last_upload_start
from parity.evidence import Pair, Run, Window
from parity.rung import INV, Finding, rung
from parity.single import CheckResult, check_each_run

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
