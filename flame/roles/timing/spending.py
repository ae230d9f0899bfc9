"""Adds up what the clients' devices spend in each cycle: FLOPs, memory and energy.

An assignment counts in the cycle in which it ends, whether its update is used or not. One that is
cancelled counts with the part that was done, and work that is lost and repeated counts each time.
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
from flame.roles.timing.legs import Activity


class Spent(NamedTuple):
    """Of one cycle. None if work isn't counted, or if the watts of a device are unknown."""

    flops: float | None = None
    peak_bytes: int | None = None
    joules: float | None = None


class Spending:
    """Does nothing in a run whose work isn't counted."""

    def __init__(self, workloads: Workloads, roster: Roster) -> None:
        self._workloads, self._roster = workloads, roster
        self._costs: ClientCosts | None = workloads.counted
        groups = self._costs.work.devices if self._costs else ()
        self._has_watts = bool(groups) and all(each.watts for group in groups for each in group)
        self._flops = self._peak_bytes = self._joules = 0.0

    def planned(self, row: Row) -> Spent:
        """Return the FLOPs and the peak of an assignment."""
        if self._costs is None:
            return Spent()
        plan, samples = row.plan, self._roster.members[row.node].samples
        if plan is not None and plan.samples is not None:
            samples = plan.samples
        counts = self._workloads.counts(row.node, samples, plan.steps if plan else None)
        times = 1.0
        if row.order is not None and row.order.scales_flops:
            times = row.order.work / self._costs.work.loop(row.node).declared_work
        return Spent(float(round(times * counts.flops)), round(counts.peak_bytes))

    def end(self, row: Row, cancelled_at: int | None = None) -> None:
        """Add an assignment whose update has come, or that is cancelled."""
        if self._costs is None:
            return
        flops, peak_bytes, _ = self.planned(row)
        activity = self._roster.activity(row, cancelled_at)
        done = activity.computing_ns / max(self._roster.work_ns(row), 1)
        self._add(row.node, done * (flops or 0.0), (peak_bytes or 0) if done else 0, activity)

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
            row, waiting_ns = upload.row, max(0, stamp - upload.stamp)
            if self._roster.members[row.node].row is row:
                self._add(row.node, 0, 0, Activity(0, 0, 0), waiting_ns)
        joules = self._joules if self._has_watts else None
        spent = Spent(float(round(self._flops)), round(self._peak_bytes), joules)
        self._flops = self._peak_bytes = self._joules = 0.0
        return spent

    def _add(
        self, node: str, flops: float, peak_bytes: float, activity: Activity, waiting_ns: int = 0
    ) -> None:
        self._flops += flops
        self._peak_bytes = max(self._peak_bytes, peak_bytes)
        device = self._costs.device(node) if self._costs else None
        if device is not None and device.watts is not None:
            self._joules += device.watts.joules(*map(in_seconds, (*activity, waiting_ns)))
