"""Tells an algorithm what its clients are like, and what a message would cost them."""

from collections.abc import Mapping

from flame.config.condition import Condition
from flame.config.fleet.system_model import usual_watts
from flame.core.order import LoopKey
from flame.core.profile import Profile
from flame.core.time import in_seconds
from flame.fleet.message_prices import FormCounter, MessagePrices
from flame.fleet.workloads import Workloads, networks
from flame.methods.algorithm import Algorithm
from flame.methods.algorithm.jobs import ClientProfile, MessageCost, Offer


class ModelledClients:
    """It has the same numbers as the timetable, wherever speeds and links are constant.

    samples: of each client, when all have arrived.
    """

    def __init__(
        self, condition: Condition, workloads: Workloads, samples: Mapping[str, int]
    ) -> None:
        assert isinstance(condition.method, Algorithm)
        self._condition, self._method = condition, condition.method
        self._workloads, self._samples, self._networks = workloads, samples, networks(condition)
        counted = workloads.counted
        self._plain = Workloads(condition, counted.work.in_plain_steps()) if counted else workloads
        has_forms = counted is not None and counted.work.forms is not None
        self._prices = MessagePrices(workloads) if has_forms else None
        self._watts = usual_watts(condition.system_model)

    def count_with(self, counter: FormCounter | None) -> None:
        if self._prices is not None:
            self._prices.counter = counter

    def take_doubt(self) -> str | None:
        """Say which messages since the last call weren't counted; None if all were."""
        if self._prices is None:
            return None
        doubt, self._prices.doubt = self._prices.doubt, None
        return doubt

    def loop_for(self, node: str, offer: Offer) -> LoopKey | None:
        return self._prices.loop_for(node, offer) if self._prices else None

    def profile(self, client: int, stamp: int) -> ClientProfile:
        """It has the time of plain steps, or an algorithm would see what it has saved."""
        usual, counted = self._usual(self._plain, client, stamp), self._workloads.counted
        link = self._networks[usual.node]
        device = counted.device(usual.node) if counted else None
        return ClientProfile(
            usual.samples,
            self.steps(usual),
            in_seconds(usual.delay_ns) / self._steps(self._plain, usual),
            device.name if device else None,
            device.memory_gb if device else None,
            link.mbit("down"),
            link.mbit("up"),
            link.seconds,
        )

    def cost(self, client: int, sizes: tuple[int, int], offer: Offer) -> MessageCost:
        """sizes: the bytes of the message, and of its reply."""
        usual = self._usual(self._workloads, client, offer.stamp)
        node, workloads = usual.node, self._workloads.of_loop(self.loop_for(usual.node, offer))
        link, work_ns = self._networks[node], workloads.message_ns(usual, offer.steps, offer.work)
        legs = link.down(sizes[0]), work_ns, link.up(sizes[1])
        down_s, work_s, up_s = map(in_seconds, legs)
        times = down_s, work_s, up_s, in_seconds(sum(legs))
        device = workloads.counted.device(node) if workloads.counted else None
        watts = self._watts or (device.watts if device else None)
        joules = watts.joules(down_s, work_s, up_s) if watts else None
        if workloads.counted is None:
            return MessageCost(*times, joules)
        counts = workloads.counts(node, usual.samples, offer.steps)
        flops = counts.flops * (workloads.times(node, offer.work) if offer.scales_flops else 1)
        fits = device is None or device.holds(counts)
        return MessageCost(*times, joules, flops, round(counts.peak_bytes), fits)

    def steps(self, usual: Profile, loop: LoopKey | None = None) -> int:
        """Return the steps that the method's settings give a client."""
        return self._steps(self._workloads.of_loop(loop), usual)

    def _steps(self, workloads: Workloads, usual: Profile) -> int:
        unit_s = workloads.unit_s(usual.node, usual.samples)
        return self._method.count_steps(usual.samples, unit_s)

    def _usual(self, workloads: Workloads, client: int, stamp: int) -> Profile:
        node, streaming = self._condition.nodes[client], self._condition.streaming
        samples = self._samples[node]
        if streaming is not None:
            samples = streaming.arrived(samples, stamp, 1)
        return workloads.profile(node, samples)
