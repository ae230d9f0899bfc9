"""Meters a few jobs of a simulation again, and compares them with what they were charged.

The jobs of a run are numbered as they are sent. These numbers are cut into spans, and one job of
each span is drawn by the seed. It is metered when it begins, so a slow job, or one that will be
dropped, has the same chance as any other. A job is audited too if it is the first to take so many
times the steps that it was timed for. The audit works on a copy of the model, so it changes nothing
in a run.
"""

from dataclasses import replace
from functools import cached_property
from math import ceil, log
from pathlib import Path

from flame.config.condition import Condition
from flame.core.computations import Request, Result, Work, Worked
from flame.core.messages import Order
from flame.core.rng import derive
from flame.counting.job_meter import DeviceCopy, batches_of, is_counted_by_running
from flame.counting.method_subclass_costs import SubclassCopy, has_priced_parent
from flame.counting.sample_batches import lengths_of
from flame.errors import ConfigError
from flame.fleet.client_costs import ClientCosts
from flame.fleet.work_durations import Workloads
from flame.hardware.counts import Counts
from flame.methods.algorithm.scratch_settings import scratch_settings
from flame.roles.server import ServerRole
from flame.runtime.compute.learner import Learner
from flame.store.files.cost_audit import AuditedJob, JobBill, read_audit, write_audit

SPANS, SHORTEST_SPAN = 6, 4
"""A run whose length is known has so many spans. In other runs they grow by half each time."""


def drawn_job(condition: Condition, number: int) -> int:
    """Return the number of the job that is drawn from the span of this one."""
    stop, start = condition.stop, 1
    planned = stop.accepts or (stop.cycles or stop.rounds or 0) * condition.buffer_size
    may_end_early = stop.runtime_s or stop.target or stop.stall or stop.rule
    while True:
        is_planned = start <= planned and not may_end_early
        width = max(SHORTEST_SPAN, ceil(planned / SPANS) if is_planned else start // 2)
        if number < start + width:
            return start + derive(condition.seed, "audit", start) % width
        start += width


class Auditor:
    """Writes what it finds into the run's folder. A resumed run goes on from there."""

    def __init__(self, path: Path, learner: Learner, server: ServerRole) -> None:
        self._path, self._learner, self._audited = path, learner, read_audit(path)
        self._condition, self._roster = server.condition, server.roster
        self._workloads = server.workloads

    def follow(self, number: int, work: Request, worked: Result | None) -> None:
        """Audit a job if it is its turn. worked: None when the job begins."""
        row = self._roster.open.get(number)
        if row is None or not isinstance(work, Work):
            return
        if worked is None and number == drawn_job(self._condition, number):
            occasion = f"job {number}"
        elif isinstance(worked, Worked) and worked.timed_steps:
            occasion = f"steps {round(log(max(worked.steps, 1) / worked.timed_steps, 1.5))}"
        else:
            return
        if occasion not in self._audited:
            self._audited[occasion] = self._audit(work, row.order)
            write_audit(self._path, self._audited)

    def _audit(self, work: Work, order: Order | None) -> AuditedJob:
        declared = order.work if order else 1.0
        job = AuditedJob(work.node, work.version, declared)
        workloads = self._workloads.of_loop(order.loop if order else None)
        try:
            with self._learner.threads(), self._copy.counting():
                times, usual, metered = self._counts(work, workloads, declared)
        except ConfigError as error:  # the run itself may well compute this job
            return replace(job, failure=error.what)
        charged = self._bill(work, Counts.in_sequence([(times, usual)]))
        if order is not None and not order.scales_flops:
            charged = replace(charged, flops=round(usual.flops))
        return replace(job, charged=charged, metered=self._bill(work, metered))

    def _counts(
        self, work: Work, workloads: Workloads, declared: float
    ) -> tuple[float, Counts, Counts]:
        """Return the factor for a job's `work`, the charge for its effort, and what it takes.

        A client is charged for its usual batches. Here the charge is for the lengths that this
        job's happen to have, since their luck evens out.
        """
        assert workloads.counted is not None
        condition, copy, counted = self._condition, self._copy, workloads.counted.work
        task, samples, steps = self._learner.scope(work)
        batches = batches_of(condition.method, task, work, steps)
        if not is_counted_by_running(condition):
            own = workloads.condition_of(work.node, samples)
            by_table, metered = copy.plain_step(counted.loop(work.node).step, work, batches, own)
            usual = Counts.in_sequence([(steps, by_table)])
            return 1.0, usual, Counts.in_sequence([(steps, metered)])
        if counted.lengths:
            counted = replace(counted, lengths={work.node: lengths_of(copy.data, batches)})
        with scratch_settings(condition.method):
            job = copy.job(self._learner, work)
        costs = ClientCosts(condition, counted)
        done = costs.done(work.node, samples, steps, job.effort)
        share = done.flops / (costs.assignment(work.node, samples, steps).flops or 1)
        return workloads.times_after(work.node, declared, job.effort, share), done, job.counts

    def _bill(self, work: Work, counts: Counts) -> JobBill:
        costs = self._workloads.counted
        assert costs is not None
        seconds = costs.seconds(work.node, counts) if costs.has_devices else None
        return JobBill(seconds, round(counts.flops), round(counts.peak_bytes))

    @cached_property
    def _copy(self) -> DeviceCopy:
        condition, task, counted = self._condition, self._learner.task, self._workloads.counted
        if counted is None or not has_priced_parent(condition.method):
            return DeviceCopy(condition, task)
        return SubclassCopy(condition, task, counted.work.in_plain_steps().loops[0])
