"""Modelled devices: how long a unit of work takes on each client.

Devices belong to the condition, not to the seed, so replicates differ in everything but their
devices. There are four sources, in seconds, all divided by `delays.factor`:

- `values`: client i gets entry i, in turn.
- `lognormal`: drawn by name (`config.fleet.random_durations`), and limited to `low` and `high`.
- `registry`: read from a file (`flame.config.registry`).
- `ai_benchmark`: each client is one of the phones measured by AI-Benchmark, drawn by name. A score
  is a speed, so the delay is `reference_s` x median score / score. (For the 333 phones of the
  reference this gives 0.36 to 14.7 times `reference_s`.)

A delay is that of one unit of work: a local step, or else an assignment. With `delays.per_pass` it
is that of one forward pass, and a unit takes as long as its passes do. With `hardware`, the counted
work takes the place of all this (`flame.fleet.client_costs`).
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from math import ceil, isclose
from statistics import median
from typing import NamedTuple

from flame.config.condition import Condition
from flame.config.fleet.delays import Lognormal, tokens_of
from flame.config.fleet.faults import Direction
from flame.config.fleet.link_traces import read_traces
from flame.config.fleet.random_durations import lognormal, uniform
from flame.config.fleet.wan import Wan
from flame.config.registry import bandwidths, delays, scores
from flame.core.client_names import Derived, Same
from flame.core.device_profile import Profile
from flame.core.link_trace import LinkTrace
from flame.core.messages import LoopKey, Order
from flame.core.rng import derive
from flame.core.time import in_seconds, seconds
from flame.core.work_plan import Effort, Plan
from flame.errors import ConfigError
from flame.fleet.client_costs import ClientCosts
from flame.hardware.counted_work import CountedWork, LoopCounts
from flame.hardware.counts import Counts
from flame.methods.cost import Cost
from flame.methods.forward_gradient import ForwardGradient
from flame.methods.local_sgd import LocalSgd


def profiles(
    condition: Condition, samples: Mapping[str, int], work: CountedWork | None = None
) -> Mapping[str, Profile]:
    """Return the profile of each client, by name, created when it is first used.

    Raises ConfigError for an invalid file.
    """
    if condition.hardware and work is None:
        raise ValueError("with `hardware`, a profile depends on the counted work")
    return Derived(samples, partial(_of_all_samples, Workloads(condition, work).profile, samples))


def _of_all_samples[T](
    of_client: Callable[[str, int], T], samples: Mapping[str, int], node: str
) -> T:
    return of_client(node, samples[node])


def _profile(
    condition: Condition, delays: Mapping[str, float], samples: Mapping[str, int], node: str
) -> Profile:
    delay, held = delays[node], samples[node]
    batch = getattr(condition.method, "batch_size", None)
    evaluation = _passes(condition, Cost(held, forward=1)) or (ceil(held / batch) if batch else 1)
    work = delays_per_assignment(condition, held, delay)
    return Profile(node, seconds(delay * work), held, seconds(delay * evaluation))


class WorkShare(NamedTuple):
    """What a job has taken, over what was planned for it."""

    time: float = 1.0
    flops: float = 1.0


class Workloads:
    """The time of each client's work, for any number of samples.

    counted: None if the work isn't counted, or not yet. Then times come from `delays`.
    """

    def __init__(self, condition: Condition, work: CountedWork | None = None) -> None:
        self._condition, self._delays = condition, device_delays(condition)
        self.counted = None if work is None else ClientCosts(condition, work)
        self._priced = self.counted if condition.hardware else None
        self._usual_steps: dict[tuple[str, int], int] = {}
        self._of_loops: dict[LoopKey, Workloads] = {}

    def add_loop(self, loop: LoopCounts) -> LoopKey:
        """Return the key of the workloads in which all clients do this work."""
        assert self.counted is not None
        if (key := (loop.signature, loop.declared_work)) not in self._of_loops:
            work = replace(self.counted.work, loops=(loop,), loop_of={})
            self._of_loops[key] = Workloads(self._condition, work)
        return key

    def of_loop(self, key: LoopKey | None) -> "Workloads":
        return self if key is None else self._of_loops[key]

    def profile(self, node: str, samples: int) -> Profile:
        if self._priced is None:
            usual = self._declared_profile(node, samples)
            further_ns = self._undeclared_ns(node, samples)
            return replace(usual, delay_ns=usual.delay_ns + further_ns) if further_ns else usual
        evaluation = self._priced.evaluation(node, samples)
        work_ns, pass_ns = (
            self._ns(node, each) for each in (self.counts(node, samples), evaluation)
        )
        return Profile(node, work_ns, samples, pass_ns)

    def _declared_profile(self, node: str, samples: int) -> Profile:
        return _profile(self.condition_of(node, samples), self._delays, {node: samples}, node)

    def undeclared(self, node: str, samples: int, steps: int | None = None) -> Cost | None:
        """Return the passes that were counted beyond the declared ones, for `public` samples."""
        if self.counted is None or not self._condition.public:
            return None
        return self.counted.undeclared(node, samples, steps or self._steps(node, samples))

    def _undeclared_ns(self, node: str, samples: int, steps: int | None = None) -> int:
        if (cost := self.undeclared(node, samples, steps)) is None:
            return 0
        return seconds(self._delays[node] * _passes(self._condition, cost))

    def condition_of(self, node: str, samples: int) -> Condition:
        """Return the condition with the method as this client runs it."""
        condition, method = self._condition, self._condition.method
        if not (isinstance(method, ForwardGradient) and method._differs_by_client):
            return condition
        own = method._of_client(condition.nodes.index(node), self.unit_s(node, samples))
        return condition.model_copy(update={"method": own})

    def unit_s(self, node: str, samples: int) -> float:
        """Return the modelled seconds of one unit of work."""
        if self._priced is not None:
            return self._priced.unit_s(node, samples)
        condition, delay = self._condition, self._delays[node]
        if condition.delays.per_pass is None:
            return delay
        mean_s = delay * _passes(condition, condition.method.unit_cost(samples))
        return _within_seconds(condition, samples, mean_s)

    def counts(self, node: str, samples: int, steps: int | None = None) -> Counts:
        """Return the counts of an assignment. steps: None for those of the method's settings."""
        assert self.counted is not None
        return self.counted.assignment(node, samples, steps or self._steps(node, samples))

    def times(self, node: str, work: float) -> float:
        """Return a message's declared `work`, as a multiple of the one that was counted."""
        assert self.counted is not None
        return work / self.counted.work.loop(node).declared_work

    def times_after(self, node: str, work: float, effort: Effort | None, share: float) -> float:
        """Return `times` for a job that has done this share of its counted work.

        A `work` that differs in the same direction may mean the same, and yields to the meter.
        """
        times = self.times(node, work)
        is_metered = effort is not None and (times - 1) * (share - 1) > 0
        return 1.0 if is_metered else times

    def message_ns(self, usual: Profile, steps: int | None, work: float) -> int:
        """Return the time of the `steps` and the `work` that an algorithm's message declares."""
        node, samples = usual.node, usual.samples
        if self._priced is not None:
            times = self.times(node, work)
            return max(1, round(times * self._ns(node, self.counts(node, samples, steps))))
        if self._condition.public:  # the usual time has the public passes of the usual message
            usual = self._declared_profile(node, samples)
        share = 1.0
        if steps is not None:
            batches = partial(mean_batches, self._condition, samples)
            share = batches(steps) / batches(self._steps(node, samples))
        declared_ns = round(usual.delay_ns * (work * share))
        if not (further_ns := self._undeclared_ns(node, samples, steps)):
            return declared_ns
        # A `work` above 1 may stand for the same passes.
        return max(declared_ns, round((usual.delay_ns * share + further_ns) * min(work, 1)))

    def steps_ns(self, usual: Profile, steps: int) -> int:
        """Return the time of an assignment with so many local steps. Its other work remains."""
        condition, node, samples = self._condition, usual.node, usual.samples
        if self._priced is not None:
            return self._ns(node, self.counts(node, samples, steps))
        assert isinstance(condition.method, LocalSgd)
        shorter = {"method": condition.method.with_steps(steps, samples)}
        condition = condition.model_copy(update=shorter)
        declared = _profile(condition, self._delays, {node: samples}, node)
        return declared.delay_ns + self._undeclared_ns(node, samples, steps)

    def done(
        self, usual: Profile, plan: Plan | None, effort: Effort | None, order: Order | None
    ) -> WorkShare:
        """Return how much of its planned work a client has done, given the effort it reports."""
        if effort is None and self.counted is None:
            return WorkShare()
        plan = plan or Plan(usual.delay_ns)
        node, samples = usual.node, plan.samples or usual.samples
        steps, time, flops = plan.steps or self._steps(node, samples), 1.0, 1.0
        work = order.work if order else 1.0
        if self.counted is not None:
            planned = self.counts(node, samples, steps)
            done = self.counted.done(node, samples, steps, effort)
            flops = done.flops / planned.flops if planned.flops else 1.0
            correction = self.times_after(node, work, effort, flops) / self.times(node, work)
            flops *= correction if order and order.scales_flops else 1
        if self._priced is not None:
            time = correction * self._ns(node, done) / self._ns(node, planned)
        elif self._undeclared_ns(node, samples, steps):  # its effort has the public passes too
            time = min(1.0, flops)
        elif effort is not None:
            share = min(1.0, self._share_of_delay(samples, steps, effort, work))
            is_timed_for = partial(self._is_timed_for, node, samples, plan)
            time = 1.0 if is_timed_for(effort.passes) or is_timed_for(share * steps) else share
        return WorkShare(time, flops)

    def _is_timed_for(self, node: str, samples: int, plan: Plan, steps: float) -> bool:
        """Whether `work` or `units` has declared that the job has these fewer steps."""
        timed_s = steps * self.unit_s(node, samples)
        is_fewer = steps < (plan.steps or self._steps(node, samples))
        return is_fewer and isclose(in_seconds(plan.duration_ns), timed_s, rel_tol=0.01)

    def _share_of_delay(self, samples: int, steps: int, effort: Effort, work: float) -> float:
        """A delay is the time of a step, or with `per_pass` that of so many samples.

        A step that trains on more than it has declared counts as several.
        """
        method, per_pass = self._condition.method, self._condition.delays.per_pass
        assert isinstance(method, LocalSgd)
        batches, cost = partial(mean_batches, self._condition, samples), method.unit_cost(samples)
        of_steps = batches(effort.passes) / batches(steps)
        if cost is None or not effort.trained:
            return of_steps
        # A method that declares other passes than a plain step's has allowed for what it skips.
        follows_samples = per_pass is not None and cost.forward == cost.backward == 1
        of_samples = round(effort.trained / (cost.samples * batches(steps)), 9)
        if per_pass is None:
            of_batches = _batches_for(method, samples, effort.trained) / batches(steps)
            return max(of_steps, of_batches / max(1, work))
        unskipped = max(of_steps, of_samples / max(1, work) / max(1, cost.forward, cost.backward))
        looking = effort.looked / effort.trained / (1 + per_pass.backward)
        return min(unskipped, of_samples * (1 + looking)) if follows_samples else unskipped

    def _steps(self, node: str, samples: int) -> int:
        method = self._condition.method
        if not isinstance(method, LocalSgd):
            return 1
        if (node, samples) not in self._usual_steps:
            self._usual_steps[node, samples] = method.count_steps(
                samples, self.unit_s(node, samples)
            )
        return self._usual_steps[node, samples]

    def _ns(self, node: str, counts: Counts) -> int:
        assert self._priced is not None
        return max(1, seconds(self._priced.seconds(node, counts)))


def _batches_for(method: LocalSgd, samples: int, trained: int) -> int:
    """Return how many of a client's batches it takes to train on so many samples."""
    size = min(samples, method.batch_size)
    in_epoch = samples - samples % size if method.drop_last else samples
    epochs, rest = divmod(trained, in_epoch)
    return epochs * ceil(in_epoch / size) + ceil(rest / size)


def delays_per_assignment(condition: Condition, samples: int, delay: float) -> float:
    """Return how many times its device's delay an assignment takes.

    samples: of the client.
    delay: of its device, in seconds; it matters only to work that `method.seconds` limits.
    """
    method = condition.method
    if condition.delays.per_pass is None:
        return method.units(samples, delay)
    unit = _passes(condition, method.unit_cost(samples))
    extra = _passes(condition, method.extra_cost(samples))
    unit_s = _within_seconds(condition, samples, delay * unit)
    units = method.units(samples, unit_s)
    if isinstance(method, LocalSgd):
        steps = method.count_steps(samples, unit_s)
        units += mean_batches(condition, samples, steps) - method.steps_per_step * steps
    return unit * units + extra


def mean_batches(condition: Condition, samples: int, steps: int) -> float:
    """Return how many units of work K = `steps` of local training are charged for.

    Where time follows work, a unit is the mean batch of an epoch, but steps that end within an
    epoch have larger ones. A method that declares another batch than that is taken at its word.
    """
    method = condition.method
    assert isinstance(method, LocalSgd)
    if condition.delays.per_pass is not None:
        declared, mean = method.unit_cost(samples), LocalSgd.unit_cost(method, samples)
        if declared and mean and declared.samples == mean.samples:
            return method.mean_batches(samples, steps)
    return method.steps_per_step * steps


def _within_seconds(condition: Condition, samples: int, mean_s: float) -> float:
    """Return the seconds of a unit by which `count_steps` keeps within `method.seconds`.

    mean_s: of a step on the mean batch, by which too many steps with full batches would fit.
    """
    method = condition.method
    if not isinstance(method, LocalSgd) or method.seconds is None:
        return mean_s
    steps = by_mean = method.count_steps(samples, mean_s)
    while steps > 1 and mean_batches(condition, samples, steps) > method.seconds / mean_s + 1e-8:
        steps -= 1
    return mean_s if steps == by_mean else method.seconds / (steps * method.steps_per_step)


def _passes(condition: Condition, cost: Cost | None) -> float:
    """Return a cost in passes of the reference batch; 0 where time doesn't follow work."""
    per_pass = condition.delays.per_pass
    return per_pass.passes(cost, tokens_of(condition.task)) if per_pass and cost else 0.0


def unit_delays(
    condition: Condition, samples: Mapping[str, int], work: CountedWork | None = None
) -> Mapping[str, float]:
    """Return the modelled seconds of one unit of work for each client.

    samples: of each client; needed with `delays.per_pass` and with `hardware`.

    Raises ConfigError for an invalid file.
    """
    unit_s = Workloads(condition, work).unit_s
    return Derived(condition.nodes, partial(_of_all_samples, unit_s, samples))


def device_delays(condition: Condition) -> Mapping[str, float]:
    """Return the delay of each client's device, in seconds.

    Raises ConfigError for an invalid file.
    """
    given = _delays_of_source(condition)
    shortest_s = condition.delays.shortest_s(condition.method)
    return Derived(condition.nodes, partial(_at_least, shortest_s, given)) if shortest_s else given


def _at_least(shortest_s: float, delays: Mapping[str, float], node: str) -> float:
    return max(shortest_s, delays[node])


def _delays_of_source(condition: Condition) -> Mapping[str, float]:
    source, nodes = condition.delays, condition.nodes
    networks(condition)  # they come from the same file, and are refused before a run too
    if source.values is not None:
        return Derived(nodes, partial(_in_turn, nodes, source.values, source.factor))
    if source.registry is not None:
        batch = source.per_pass.batch_size if source.per_pass else None
        read = delays(source.registry, nodes, source.reuse, batch)
        return Derived(nodes, partial(_in_turn, nodes, read, source.factor))
    if source.ai_benchmark is not None:
        measured = scores(source.ai_benchmark.path, source.ai_benchmark.score)
        typical = source.ai_benchmark.reference_s * median(measured)
        return Derived(nodes, partial(_by_score, measured, typical, source.factor))
    return Derived(nodes, partial(_draw, source.lognormal or Lognormal(), source.factor))


def networks(condition: Condition) -> Mapping[str, Wan]:
    """Return the constant network that stands for each client's in estimates.

    It has the mean of a trace, and at most the server's bandwidth. Raises ConfigError for an
    invalid file.
    """
    own, wan = own_networks(condition), condition.network
    if not wan.varies:
        return own
    return Derived(condition.nodes, partial(_usual_network, condition, own, traces_of_links(wan)))


def _usual_network(
    condition: Condition,
    own: Mapping[str, Wan],
    traces: Mapping[Direction, Sequence[LinkTrace]],
    node: str,
) -> Wan:
    def mbit(way: Direction) -> float | None:
        constant = own[node].mbit(way)
        if files := traces[way]:
            constant = files[condition.nodes.index(node) % len(files)].mean_mbit
        return min(filter(None, (constant, condition.network.server_mbits.get(way))), default=None)

    return condition.network.model_copy(update={"down_mbit": mbit("down"), "up_mbit": mbit("up")})


def traces_of_links(wan: Wan) -> dict[Direction, list[LinkTrace]]:
    """Return the traces that clients get in turn. Raises ConfigError for an invalid file."""
    return {"down": read_traces(wan, "down"), "up": read_traces(wan, "up")}


def own_networks(condition: Condition) -> Mapping[str, Wan]:
    """Return the constant limits of each client's own link. Raises ConfigError."""
    wan, source, nodes = condition.network, condition.delays, condition.nodes
    if not wan.of_devices:
        has_list = isinstance(wan.down_mbit, tuple) or isinstance(wan.up_mbit, tuple)
        return Derived(nodes, partial(_network, wan, nodes, ())) if has_list else Same(nodes, wan)
    if source.registry is None:
        what = "`network.of_devices` has no effect without `delays.registry`"
        raise ConfigError(what, "give FedScale's device capacities there, or remove it")
    return Derived(
        nodes, partial(_network, wan, nodes, bandwidths(source.registry, nodes, source.reuse))
    )


def _network(wan: Wan, nodes: Sequence[str], mbits: Sequence[float], node: str) -> Wan:
    """mbits: the limits of the devices, if they have any."""
    number = nodes.index(node)
    own = mbits[number % len(mbits)] if mbits else None
    limits = (wan.mbit("down", number), own), (wan.mbit("up", number), own)
    down, up = (min(filter(None, both), default=None) for both in limits)
    return wan.model_copy(update={"down_mbit": down, "up_mbit": up})


def _in_turn(nodes: Sequence[str], values: Sequence[float], factor: float, node: str) -> float:
    return values[nodes.index(node) % len(values)] / factor


def _draw(law: Lognormal, factor: float, node: str) -> float:
    drawn = lognormal(law.mean, law.sd, uniform("delay", node))
    return min(max(drawn, law.low), law.high) / factor


def _by_score(measured: Sequence[float], typical: float, factor: float, node: str) -> float:
    return typical / measured[derive(0, "phone", node) % len(measured)] / factor
