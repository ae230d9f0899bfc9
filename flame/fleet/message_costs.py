"""Finds the counted work of an algorithm's message, by its form (`flame.hardware.message_forms`),
and tells the algorithm what it would cost.

A form is counted when it first appears for a kind of client. Some values are new in each message,
and mean nothing for the work, such as a learning rate. Once `SEVERAL` of them have given the same
work, further ones are counted only once in a round, and later ever more rarely.

A form that can't be counted, or that comes after `MOST_FORMS` others, costs as much as the counted
one that is most like it, and the run says so.

Which forms are counted follows from the messages alone, and never from what is stored. So a resumed
run and a replay ask for the same ones.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from flame.config.condition import Condition
from flame.config.fleet.system_model import usual_watts
from flame.core.computations import PlannedWork
from flame.core.device_profile import Profile
from flame.core.messages import LoopKey
from flame.core.time import in_seconds
from flame.core.work_plan import Plan
from flame.fleet.work_durations import Workloads, networks
from flame.hardware.counted_work import LoopCounts
from flame.hardware.message_forms import CountedForm, MessageForm
from flame.methods.algorithm import Algorithm
from flame.methods.algorithm.jobs import ClientProfile, MessageCost, Offer

MOST_FORMS, SEVERAL = 1000, 8
RARER_FROM = 16
"""Values that seem to mean nothing are counted again when the run is longer by one in so many."""

FormCounter = Callable[[MessageForm, int | None, PlannedWork], LoopCounts | str]
"""Returns the work for a form and a kind of client, given such a job; or why it can't."""


@dataclass
class MessagePrices:
    """workloads: of the clients' usual messages. It keeps those of all others too.
    counter: None where nothing can be counted.
    doubt: says which messages weren't counted; None if all were.
    """

    workloads: Workloads
    counter: FormCounter | None = None
    doubt: str | None = None

    def __post_init__(self) -> None:
        assert self.workloads.counted is not None
        self._work = work = self.workloads.counted.work
        self._loops = dict(work.form_loops)
        self._tried: dict[tuple[MessageForm, int | None], CountedForm | str] = {}
        self._families: dict[tuple[str, ...], list[CountedForm]] = {}
        self._first_work: dict[tuple[str, int | None], float] = {}
        for example in work.examples:
            self._add(example)

    def __getstate__(self) -> dict[str, Any]:
        """Leave the model that counts out of checkpoints."""
        return vars(self) | {"counter": None}

    def loop_for(self, node: str, offer: Offer) -> LoopKey | None:
        """Return the key of a message's work in `workloads`; None for the client's usual work."""
        work = self._work
        kind = work.loop_of.get(node, 0) if work.plain else None
        if offer.is_sent and kind is None:
            return None  # the rounds of a trial take the time of plain steps
        form = offer.form().at_version(offer.version) if work.is_by_round else offer.form()
        counted = self._tried.get((form, kind)) or self._count(node, form, kind, offer)
        found = self._nearest(form, kind, offer, counted) if isinstance(counted, str) else counted
        if found is None or found.signature == work.loop(node).signature:
            return None
        # The count replaces the `work` that was declared, and only changes of that go on to matter.
        declared = self._first_work.get((found.signature, kind), offer.work)
        if offer.is_sent:
            self._first_work[found.signature, kind] = declared
        loop = replace(self._loops[found.signature], declared_work=declared)
        return self.workloads.add_loop(loop)

    def _count(
        self, node: str, form: MessageForm, kind: int | None, offer: Offer
    ) -> CountedForm | str:
        """Return the counts of a new form, or why it has none."""
        is_full = len(self._tried) >= MOST_FORMS * (1 + offer.version * self._work.is_by_round)
        like = self._with_other_values(kind, form)
        if like and (is_full or offer.version <= like.version + like.version // RARER_FROM):
            return like
        if is_full:
            return f"the run has over {MOST_FORMS} forms of messages; send fewer shapes and flags"
        if self.counter is None:
            return "only `send` and `schedule` can count a form that the first rounds didn't have"
        plan = Plan(1, offer.steps)
        job = PlannedWork(node, offer.version, 0, 0, offer.pack(), plan=plan, stamp=offer.stamp)
        loop = self.counter(form, kind, job)
        if isinstance(loop, str):
            self._tried[form, kind] = loop
            return loop
        self._loops[loop.signature] = loop
        return self._add(CountedForm(form, kind, offer.version, loop.signature))

    def _add(self, counted: CountedForm) -> CountedForm:
        self._tried[counted.form, counted.kind] = counted
        self._families.setdefault(counted.form.family, []).append(counted)
        return counted

    def _with_other_values(self, kind: int | None, form: MessageForm) -> CountedForm | None:
        """Return the last of several forms with one work that differ only in what keeps varying."""
        family = [each for each in self._families.get(form.family, ()) if each.kind == kind]
        alike = family
        for place, part in enumerate(form.parts):
            if len({each.form.parts[place] for each in family}) < SEVERAL:
                alike = [each for each in alike if each.form.parts[place] == part]
        are_equal = len(alike) >= SEVERAL and len({each.signature for each in alike}) == 1
        return alike[-1] if are_equal else None

    def _nearest(
        self, form: MessageForm, kind: int | None, offer: Offer, why: str
    ) -> CountedForm | None:
        """`server.cost` may be asked about a message before all its small tensors are known."""
        parts = {*form.parts}

        def likeness(counted: CountedForm) -> tuple[int, bool, bool, int]:
            shared = len(parts.intersection(counted.form.parts))
            return shared, counted.form == form, counted.kind == kind, counted.version

        known = (each for family in self._families.values() for each in family)
        with_its_weights = [each for each in known if each.form.weights == form.weights]
        found = max(with_its_weights, key=likeness, default=None)
        is_part_of_it = found is not None and parts.issubset(found.form.parts)
        if offer.is_sent or not (is_part_of_it or offer.is_default):
            self.doubt = self.doubt or (
                f"from round {offer.version + 1} on, some messages weren't counted, and cost as"
                f" much as a similar one: {why}"
            )
        return found


# ---- Tells an algorithm what its clients are like, and what a message would cost them.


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
