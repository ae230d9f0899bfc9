"""What an assignment costs a client, as modelled before it is done.

The numbers follow from the condition, and from what an algorithm has declared. So they are the same
in both worlds, and known also for work that is cancelled or never assigned.
"""

from math import ceil
from typing import NamedTuple

from flame.config.condition import Condition
from flame.config.fleet.wan import transfer_ns
from flame.core.device_profile import Profile
from flame.core.messages import Order
from flame.core.work_plan import Plan
from flame.fleet.work_durations import Workloads, networks
from flame.methods.cost import Cost
from flame.roles.timing.energy_and_flops import Spending
from flame.roles.timing.job_phases import BusyTime, Trip
from flame.telemetry.records import PollAnswer


class _Declared(NamedTuple):
    round_trip: int
    steps: int | None


class Costs:
    """down_bytes, up_bytes: of the full model, and the largest upload."""

    def __init__(
        self,
        condition: Condition,
        down_bytes: int,
        up_bytes: int,
        workloads: Workloads,
        spending: Spending,
    ) -> None:
        self.down_bytes, self.up_bytes = down_bytes, up_bytes
        self.spending = spending
        self.networks = networks(condition)
        self._method, self._workloads = condition.method, workloads
        self._declared: dict[str, _Declared] = {}
        self._last_round_trips: dict[str, int] = {}
        self._settled_shares: dict[str, float] = {}
        self._usual_passes: dict[str, float] = {}

    def note(self, node: str, order: Order) -> None:
        """Expect a client's next assignments to cost what this message of an algorithm does."""
        network, plan = self.networks[node], order.payload.plan
        assert plan is not None
        transfers = network.down(order.payload.timed_bytes) + network.up(order.reply_bytes)
        self._declared[node] = _Declared(transfers + plan.duration_ns, plan.steps)

    def note_round_trip(self, node: str, ns: int) -> None:
        """Where times vary, a server knows only how long a client took the last time."""
        self._last_round_trips[node] = ns

    def note_settled(self, node: str, share: float) -> None:
        """Expect a client to take this share of its declared time again."""
        if share != self._settled_shares.get(node, 1):
            self._settled_shares[node] = share

    @property
    def has_settled_times(self) -> bool:
        """Whether a client has ever taken another time than was declared."""
        return bool(self._settled_shares)

    def round_trip(self, device: Profile) -> int:
        """Return the ns for the download, the work, and the upload."""
        return round(self._settled_shares.get(device.node, 1) * self._declared_trip(device))

    def _declared_trip(self, device: Profile) -> int:
        if device.node in self._last_round_trips:
            return self._last_round_trips[device.node]
        if device.node in self._declared:
            return self._declared[device.node].round_trip
        network = self.networks[device.node]
        return network.down(self.down_bytes) + device.delay_ns + network.up(self.up_bytes)

    def samples_used(self, device: Profile) -> int:
        """Return how many different samples an assignment trains on."""
        declared, samples = self._declared.get(device.node), device.samples
        units = self._units(device.node, samples, declared.steps if declared else None)
        batch_size = getattr(self._method, "batch_size", None) or samples
        return min(samples, round(units * batch_size))

    def steps(self, device: Profile, plan: Plan | None) -> float:
        """Return the units of work in an assignment."""
        return self._units(device.node, _samples(device, plan), plan.steps if plan else None)

    def passes(self, device: Profile, plan: Plan | None, order: Order | None = None) -> float:
        """Return the passes of an assignment. A unit of work of unknown cost counts as one."""
        if plan is not None:
            return self._passes(device, plan, order)
        if device.node not in self._usual_passes:
            self._usual_passes[device.node] = self._passes(device, None, None)
        return self._usual_passes[device.node]

    def _passes(self, device: Profile, plan: Plan | None, order: Order | None) -> float:
        samples, units = _samples(device, plan), self.steps(device, plan)
        unit = self._method.unit_cost(samples) or Cost(samples, forward=1)
        workloads = self._workloads.of_loop(order.loop if order else None)
        further = workloads.undeclared(device.node, samples, plan.steps if plan else None)
        once = _count(self._method.extra_cost(samples)) + _count(further or Cost(0))
        return units * _count(unit) + once

    def charge_poll(self, device: Profile, rows: int | None, trip: Trip, stamp: int) -> PollAnswer:
        """Let a candidate spend what it takes to download the model, and to evaluate it."""
        node, samples = device.node, min(device.samples, rows or device.samples)
        network, size, mbit = self.networks[node], trip.down_bytes, trip.terms.down_mbit
        down_ns = network.down(0) + transfer_ns(size, mbit) if mbit else network.down(size)
        activity = BusyTime(down_ns, trip.work_ns, network.up(0))
        batch_size = getattr(self._method, "batch_size", None) or max(device.samples, 1)
        passes = ceil(samples / batch_size)
        watts = self.spending.recorded_watts(node, trip.terms)
        answer = PollAnswer(node, activity.spans_from(stamp), passes, None, watts, size)
        self.spending.ask(answer, samples)
        return answer

    def _units(self, node: str, samples: int, steps: int | None) -> float:
        return steps or self._method.units(samples, self._workloads.unit_s(node, samples))


def _samples(device: Profile, plan: Plan | None) -> int:
    return device.samples if plan is None or plan.samples is None else plan.samples


def _count(cost: Cost) -> float:
    return cost.forward + cost.backward + cost.jvp
