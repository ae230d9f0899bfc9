"""Holds the saving of a job under `delays` against the meter.

The saving follows from the passes through the task's model (`flame.methods.pass_counter`). These
miss whatever a loop computes beside it, such as a second model. So one job is metered before the
run, and if less than half of its saving is real, every client is charged its full time. That isn't
done on a GPU, for jobs that can't be repeated, or if the data are on other hosts.
"""

from typing import NamedTuple

from flame.config.condition import Condition
from flame.core.computations import Work
from flame.counting.job_meter import DeviceCopy, batches_of
from flame.counting.per_pass_check import TOLERATED
from flame.runtime.compute.learner import Learner

COMPARED_BATCHES = 4
"""So many of a job's first batches give the FLOPs of plain training for a sample."""


class WrongSaving(NamedTuple):
    """is_refuted: whether less than half of it is real, so that the full time is nearer."""

    warning: str
    is_refuted: bool


def wrong_saving(
    condition: Condition, learner: Learner, work: Work, charged: float, declared_work: float
) -> WrongSaving | None:
    """Return None if the meter confirms the saving. Raises ConfigError.

    charged: the share of its declared time that the job would cost by its passes.
    """
    method, copy = condition.method, DeviceCopy(condition, learner.task)
    task, samples, steps = learner.scope(work)
    batches, cost = batches_of(method, task, work, steps), method.unit_cost(samples)
    compared = batches[:COMPARED_BATCHES]
    with copy.counting():
        plain = sum(copy.passes.gradient(rows).flops for rows in compared) / sum(map(len, compared))
        metered = copy.job(learner, work).counts.flops
    passes = max(1, cost.forward, cost.backward) if cost else 1
    allowed = plain * sum(map(len, batches)) * passes * max(1, declared_work)
    if not allowed or (done := metered / allowed) <= TOLERATED * charged:
        return None
    # An early stop that also validates has done more than it seems, but still saves much.
    is_refuted = 1 - done < (1 - charged) / 2
    warning = (
        f"computing is charged {'in full' if is_refuted else 'too little'}: `{work.node}` seems to"
        f" need {charged:.0%} of its time, but its job has {done:.0%} of the FLOPs; use `hardware`"
        ", or let `send` of a `flame.Algorithm` return"
        f" `flame.Message(..., work={max(1, declared_work) * done / charged:.2g})`"
    )
    return WrongSaving(warning, is_refuted)
