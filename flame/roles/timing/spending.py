"""Adds up what the clients' devices spend in each cycle: FLOPs, memory and energy.

An assignment counts in the cycle in which it ends, whether its update is used or not. One that is
cancelled counts with the part that was done, and work that is lost and repeated counts each time.
Only its energy counts as it is spent, or a run would gain by leaving many jobs under way.
A client whose update was accepted waits until the cycle closes, unless it is freed before.

The losses that a selector asks for count too. An offline client spends nothing.
"""

from collections.abc import Iterable
from typing import NamedTuple

from flame.config.fleet.counted import ClientCosts
from flame.config.fleet.devices import Workloads
from flame.core.time import in_seconds
from flame.roles.cycle import Upload
from flame.roles.roster import Roster, Row
from flame.roles.timing.legs import IDLE, Activity


class Spent(NamedTuple):
    """Of one cycle. None if work isn't counted, or if the watts of a device are unknown."""

    flops: float | None = None
    peak_bytes: int | None = None
    joules: float | None = None
    client_joules: dict[str, float] | None = None


class Spending:
    """Does nothing in a run whose work isn't counted.

    counts_open_jobs: False for a run of an earlier release.
    """

    def __init__(self, workloads: Workloads, roster: Roster, *, counts_open_jobs: bool) -> None:
        self._workloads, self._roster = workloads, roster
        self._costs: ClientCosts | None = workloads.counted
        groups = self._costs.work.devices if self._costs else ()
        self._has_watts = bool(groups) and all(each.watts for group in groups for each in group)
        self._flops = self._peak_bytes = self._joules = 0.0
        self._client_joules: dict[str, float] = {}
        self._counts_open_jobs = counts_open_jobs
        self._counted: dict[int, Activity] = {}
        """Of each open assignment, the part that earlier cycles have paid for."""

    def planned(self, row: Row) -> Spent:
        """Return the FLOPs and the peak of an assignment; once it is settled, of what it did."""
        if self._costs is None:
            return Spent()
        plan, order, samples = row.plan, row.order, self._roster.members[row.node].samples
        if plan is not None and plan.samples is not None:
            samples = plan.samples
        workloads = self._workloads.of_loop(order.loop if order else None)
        counts = workloads.counts(row.node, samples, plan.steps if plan else None)
        times = workloads.times(row.node, order.work) if order and order.scales_flops else 1.0
        return Spent(float(round(times * row.flops_share * counts.flops)), round(counts.peak_bytes))

    def joules(self, row: Row) -> float | None:
        """Return what an assignment takes, from its download to the end of its upload."""
        return self._joules_of(row.node, self._roster.activity(row)) if self._has_watts else None

    def so_far(self, node: str) -> float | None:
        """Return the joules that a client has spent."""
        member = self._roster.members.made(node)
        return (member.joules if member else 0.0) if self._has_watts else None

    def end(self, row: Row, cancelled_at: int | None = None) -> float | None:
        """Add an assignment whose update has come, or that is cancelled. Returns its joules."""
        if self._costs is None:
            return None
        planned, activity = self.planned(row), self._roster.activity(row, cancelled_at)
        done = activity.computing_ns / max(self._roster.work_ns(row), 1)
        peak_bytes = (planned.peak_bytes or 0) if done else 0
        rest = activity.since(self._counted.pop(row.id, IDLE))
        self._add(row.node, done * (planned.flops or 0.0), peak_bytes, rest)
        return self._joules_of(row.node, activity) if self._has_watts else None

    def poll(self, node: str, samples: int, activity: Activity) -> None:
        """Add the loss on so many samples that a selector has asked a client for."""
        if self._costs is not None:
            counts = self._costs.evaluation(node, samples)
            self._add(node, counts.flops, counts.peak_bytes, activity)

    def close(self, cohort: Iterable[Upload], stamp: int) -> Spent:
        """Return what a cycle has cost whose result exists at `stamp`."""
        if self._costs is None:
            return Spent()
        for upload in cohort:
            row = upload.row
            if self._roster.members[row.node].row is row:
                waiting_ns = max(0, stamp - upload.stamp) + row.queued_ns
                self._add(row.node, 0, 0, IDLE, waiting_ns)
        if self._has_watts and self._counts_open_jobs:
            self._add_open_jobs(stamp)
        energy = (self._joules, self._client_joules) if self._has_watts else (None, None)
        spent = Spent(float(round(self._flops)), round(self._peak_bytes), *energy)
        self._flops = self._peak_bytes = self._joules = 0.0
        self._client_joules = {}
        return spent

    def _add_open_jobs(self, stamp: int) -> None:
        for row in self._roster.open.values():
            so_far = self._roster.activity(row, stamp)
            self._add(row.node, 0, 0, so_far.since(self._counted.get(row.id, IDLE)))
            self._counted[row.id] = so_far

    def _add(
        self, node: str, flops: float, peak_bytes: float, activity: Activity, waiting_ns: int = 0
    ) -> None:
        self._flops += flops
        self._peak_bytes = max(self._peak_bytes, peak_bytes)
        if not self._has_watts:
            return
        joules = self._joules_of(node, activity, waiting_ns)
        self._joules += joules
        self._client_joules[node] = self._client_joules.get(node, 0.0) + joules
        self._roster.members[node].joules += joules

    def _joules_of(self, node: str, activity: Activity, waiting_ns: int = 0) -> float:
        device = self._costs.device(node) if self._costs else None
        assert device is not None
        assert device.watts is not None
        return device.watts.joules(*map(in_seconds, (*activity, waiting_ns)))
