"""What each client's assignments count as, and what they cost on its device."""

from collections.abc import Mapping
from dataclasses import replace
from math import ceil

from flame.config.condition import Condition
from flame.core.work_plan import Effort
from flame.hardware.counted_work import CountedWork, in_batches
from flame.hardware.counts import Counts
from flame.hardware.device import DeviceModel
from flame.hardware.device_assignment import DeviceFleet
from flame.methods.bins import OnBins
from flame.methods.cost import Cost
from flame.methods.local_sgd import LocalSgd


class ClientCosts:
    """The counted work of a condition, for any client and any number of its samples.

    has_devices: whether the condition has `hardware`, and so times.
    names: of its entries.
    """

    def __init__(self, condition: Condition, work: CountedWork) -> None:
        self.work, self._method, self._nodes = work, condition.method, condition.nodes
        self._factor, entries = condition.delays.factor, condition.hardware
        self._fleet = DeviceFleet(entries, work.devices, condition.clients) if entries else None
        self.has_devices = self._fleet is not None
        self.names = [entry.device for entry in entries or ()]
        self._known: dict[object, Counts] = {}

    def device(self, node: str) -> DeviceModel | None:
        return self._fleet.device(self._nodes.index(node)) if self._fleet else None

    def seconds(self, node: str, counts: Counts) -> float:
        device = self.device(node)
        assert device is not None
        return device.seconds(counts) / self._factor

    def step(self, node: str, samples: int) -> Counts:
        """Return the counts of a step on a full batch."""
        size, lengths = self._data(samples)[0][0], self.work.lengths.get(node)
        key = (self.work.loop_of.get(node), lengths, size)
        if key not in self._known:
            self._known[key] = self.work.loop(node).step.at(size, lengths)
        return self._known[key]

    def unit_s(self, node: str, samples: int) -> float:
        """Return the seconds of a unit of work, as `Method.units` takes them."""
        if getattr(self._method, "_differs_by_client", False):  # `for_client` decides by this time
            usual = self.work.in_plain_steps().loops[0].step
            return self.seconds(
                node, usual.at(self._data(samples)[0][0], self.work.lengths.get(node))
            )
        units = self._method.steps_per_step if isinstance(self._method, LocalSgd) else 1
        return self.seconds(node, self.step(node, samples)) / units

    def assignment(self, node: str, samples: int, steps: int) -> Counts:
        """steps: K of local training; other methods have one."""
        key = (self.work.loop_of.get(node), self.work.lengths.get(node), samples, steps)
        if key not in self._known:
            trained = self._trained(samples, steps)
            self._known[key] = self.work.assignment(node, trained, self._data(samples))
        return self._known[key]

    def done(self, node: str, samples: int, steps: int, effort: Effort | None) -> Counts:
        """Return the counts of an assignment of so many steps, given its client's effort."""
        planned, pace = self.assignment(node, samples, steps), self.work.loop(node).pace
        if pace is None:
            return planned
        allowed = self._samples_in(samples, steps)
        effort = effort or Effort(steps, allowed, allowed)
        passes = round(pace.passes.allowed(effort.passes), 6)
        in_steps = pace.samples(
            effort, passes * self._samples_in(samples, ceil(passes)) / ceil(passes)
        )
        if (round(passes), round(in_steps)) == (steps, allowed):
            return planned
        counts = self.work.assignment(node, [(in_steps / passes, passes)], self._data(samples))
        return replace(counts, peak_bytes=planned.peak_bytes)

    def undeclared(self, node: str, samples: int, steps: int) -> Cost | None:
        """Return the further passes of an assignment; None unless it reads public samples."""
        if (lines := self.work.loop(node).undeclared) is None:
            return None
        assert isinstance(self._method, LocalSgd)
        in_steps, size = self._samples_in(samples, steps), self._method.batch_size
        return Cost(size, *((offset + slope * in_steps) / size for offset, slope in lines))

    def evaluation(self, node: str, samples: int) -> Counts:
        """Return the counts of the loss on so many samples."""
        key = (self.work.lengths.get(node), samples)
        if key not in self._known:
            size = self._data(samples)[0][0]
            self._known[key] = self.work.evaluation(node, in_batches(samples, size))
        return self._known[key]

    def too_small(self, samples: Mapping[str, int]) -> dict[str, Counts]:
        """Return the clients whose work doesn't fit into their device, with its counts."""
        if not self.has_devices or self._fits_everywhere(samples):
            return {}
        found = {}
        for node, count in samples.items():
            steps = 1
            if self.work.loop(node).bytes_per_sample and isinstance(self._method, LocalSgd):
                steps = self._method.count_steps(count, self.unit_s(node, count))
            device, counts = self.device(node), self.assignment(node, count, steps)
            if device is not None and not device.holds(counts):
                found[node] = counts
        return found

    def _fits_everywhere(self, samples: Mapping[str, int]) -> bool:
        """Whether clients differ only in their samples, and each fits all devices."""
        work = self.work
        if work.lengths or work.loop_of or work.loops[0].bytes_per_sample:
            return False
        devices = [device for group in work.devices for device in group]
        if len(samples) < len(devices):  # then their own devices are found sooner
            return False
        needs = [self.assignment(self._nodes[0], count, 1) for count in set(samples.values())]
        largest = max(needs, key=lambda counts: counts.peak_bytes)
        return all(device.holds(largest) for device in devices)

    def _samples_in(self, samples: int, steps: int) -> int:
        return sum(size * times for size, times in self._trained(samples, steps))

    def _data(self, samples: int) -> list[tuple[int, int]]:
        if isinstance(self._method, OnBins):
            return [(self._method.batch_size, 1)]
        if isinstance(self._method, LocalSgd):
            return in_batches(samples, self._method.batch_size)
        return [(samples, 1)]

    def _trained(self, samples: int, steps: int) -> list[tuple[int, int]]:
        if not isinstance(self._method, LocalSgd):
            return self._data(samples)
        epoch = self._data(samples)
        if self._method.drop_last:
            epoch = epoch[:1]
        (size, full), *smaller = epoch
        epochs, further = divmod(steps, full + len(smaller))
        return [(size, epochs * full + further), *((last, epochs) for last, _ in smaller if epochs)]
