"""Telemetry records of the server's decisions."""

from collections.abc import Sequence

from flame.core.computations import Evaluated
from flame.core.events import TimerKey
from flame.core.messages import Update
from flame.core.progress import Progress
from flame.policies import staleness
from flame.policies.rate import Weight
from flame.policies.staleness import Unit
from flame.roles.cycle import AcceptedUpload
from flame.roles.roster import Assignment, Roster
from flame.telemetry.records import Accepted, AggEval, Contributor, Settled
from flame.vectors import Vector, finite


def age(unit: Unit, at: Progress, row: Assignment, stamp: int) -> float:
    """Return the staleness of the answer to `row`, released at `stamp`."""
    return staleness.age(unit, at, stamp, version=row.version, cycle=row.cycle, stamp=row.stamp)


def accepted_record(
    at: Progress,
    row: Assignment,
    stamp: int,
    update: Update,
    *,
    unit: Unit,
    reason: str,
    weight: Weight | None,
    slot_freed: bool = False,
) -> Accepted:
    """Create the record of an update released at `stamp`. weight: None if it was rejected."""
    rate, parts, gated = (
        (weight.value, weight.parts or None, weight.gated) if weight else (None, None, False)
    )
    return Accepted(
        at,
        row.id,
        row.node,
        weight is not None,
        reason,
        row.version,
        row.bin,
        row.iteration,
        age(unit, at, row, stamp),
        rate,
        (row.stamp, stamp),
        update.stamp,
        update.loss,
        update.utility,
        parts,
        gated,
        slot_freed=slot_freed,
    )


def settled_record(at: Progress, roster: Roster, row: Assignment, flops: float | None) -> Settled:
    """Create the record of what the job of a settled row has taken."""
    times = row.due, roster.times.on_time(row) - row.stamp, row.legs.up, roster.times.work_ns(row)
    return Settled(at, row.id, row.node, *times, flops)


def eval_record(at: Progress, key: TimerKey, result: Evaluated) -> AggEval:
    """Create the record of an evaluation. key: of its inbox row."""
    found = result.loss, result.score, result.samples, result.metrics
    return AggEval(at, key[3], key[0], *found, client_scores=result.client_scores)


def contributors(cohort: Sequence[AcceptedUpload]) -> list[Contributor]:
    """Return the updates that closed a cycle, in commit order."""
    return [
        Contributor(
            upload.row.node,
            upload.row.id,
            upload.row.stamp,
            upload.stamp,
            upload.staleness,
            upload.rate,
        )
        for upload in cohort
    ]


def non_finite(
    moved: Vector, aggregate: Vector, cohort: Sequence[AcceptedUpload], at: Progress
) -> str | None:
    """Say whether G or theta isn't finite, and after whose updates; None if both are."""
    who = ", ".join(upload.row.node for upload in cohort)
    for name, values in (("G", aggregate), ("theta", moved)):
        if not finite(values):
            return f"{name} is not finite after the cohort {who} ({at})"
    return None
