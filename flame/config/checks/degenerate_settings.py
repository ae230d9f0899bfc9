"""Finds conditions under which an algorithm is another one than its name says.

Each is valid, and somebody may want it, so it is a warning that prevents no run.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from flame.config import rounds
from flame.config.baselines import Fields, shipped_baselines
from flame.config.condition import Condition
from flame.config.dependent_defaults import weighs_drawn_by_size
from flame.config.layers import METHOD_NAMES
from flame.errors import ConfigError
from flame.methods import (
    Algorithm,
    FedAsync,
    FedBn,
    FedNova,
    FedProx,
    FedSgd,
    Flower,
    LocalSgd,
    QFedAvg,
)
from flame.methods.algorithm import Scheduler
from flame.policies.aggregate.clip import ClipEach
from flame.policies.class_ancestry import acting_type, as_acting
from flame.policies.plugins import is_external
from flame.policies.select import CohortRule, PowerOfChoice, Random, WithReplacement
from flame.policies.traits import Trait, has_trait


def collapses(condition: Condition, samples: Mapping[str, int], has_norms: bool) -> list[str]:
    """Return a warning, with its remedy, for each way in which the algorithm isn't itself.

    samples: of each client.
    has_norms: whether the model has normalisation layers or buffers.
    """
    condition = as_acting(condition)
    return [
        *_name(condition),
        *_loop(condition),
        *_rate(condition),
        *_selection(condition),
        *_method(condition, {*samples.values()}, has_norms),
        *_limits(condition, {*samples.values()}),
        *_sizes_twice(condition, {*samples.values()}),
        *_absences(condition),
        *without_effect(condition),
    ]


def _name(condition: Condition) -> Iterator[str]:
    name = condition.baseline
    if (baseline := shipped_baselines().get(name)) is None:
        return
    for field, (wanted, found) in replaced_namesakes(condition, baseline).items():
        if ":" not in found:  # it may be the user's form of the same
            yield (
                f"`{field}: {found}` replaces `{field}: {wanted}`, so this isn't the baseline"
                f" `{name}`; give the run another name"
            )


def _absences(condition: Condition) -> Iterator[str]:
    given = condition.availability
    if given.offline_work != "continue" and given.trace == "syn_0":
        yield (
            f"`availability.offline_work: {given.offline_work}` has no effect, since only a trace"
            " interrupts a client's work; give an `availability.trace`"
        )


def _loop(condition: Condition) -> Iterator[str]:
    if isinstance(condition.method, Scheduler):
        return
    if condition.sizes.type != "static" or isinstance(condition.select, CohortRule):
        return
    goal, slots = condition.buffer_size, min(condition.start.concurrency, condition.clients)
    if condition.loop == "async":
        if not rounds.is_never_stale(condition):
            return
        if slots == 1:
            yield "with one client at a time no update is ever stale; raise `concurrency`"
        else:
            yield (
                f"`loop: async` runs synchronous rounds, because `buffer_size` equals the {slots}"
                " slots and these are free only at a close; raise `concurrency`, or give `refill:"
                " at_arrival`"
            )
        return
    has_stragglers = slots > goal or condition.deadline_s is not None
    may_lose_clients = condition.availability.trace != "syn_0" or bool(condition.faults)
    accepts_late = condition.stragglers != "drop" and (has_stragglers or may_lose_clients)
    if has_trait(condition.rate, Trait.BY_AGE) and not accepts_late:
        yield (
            f"`rate: {condition.rate.type}` has no effect, since no late update is accepted; give"
            " `over_select: 1.3` with `stragglers: carry`, or `loop: async`"
        )
    counts_late_fully = condition.staleness.type == "accept" and condition.rate.type == "constant"
    keeps_stragglers = has_stragglers and condition.stragglers == "keep"
    if keeps_stragglers and counts_late_fully and isinstance(condition.method, LocalSgd):
        yield (
            f"a round asks {slots} clients and takes {goal}, and the late updates count fully in"
            f" later rounds; give `concurrency: {goal}`, or `stragglers: drop`"
        )


def _rate(condition: Condition) -> Iterator[str]:
    rate, aggregate = condition.rate.type, condition.aggregate
    rule = aggregate.before if isinstance(aggregate, ClipEach) else aggregate
    if rate != "constant" and has_trait(rule, Trait.UNWEIGHTED):
        yield (
            f"`rate: {rate}` has no effect, since `aggregate: {rule.type}` weighs all updates"
            " alike; give `rate: constant`, or `aggregate: mean`"
        )


def _selection(condition: Condition) -> Iterator[str]:
    if condition.method.pools_samples:  # it makes no difference who trains
        return
    select, clients, slots = condition.select, condition.clients, condition.start.concurrency
    is_static = condition.sizes.type == "static"
    is_refused = (condition.loop, condition.stragglers) == ("sync", "keep")
    if (
        select.type == "all"
        and slots < clients
        and is_static
        and rounds.all_stay(condition)
        and not is_refused
    ):
        yield (
            f"`select: all` takes clients in the order of their names, so the first {slots} of"
            f" {clients} train whenever they are free; give `select: random`"
        )
    if select.type in ("poisson", "with_replacement") and condition.over_select > 1:
        yield (
            f"`over_select` has no effect, since a round of `select: {select.type}` waits for all"
            " that it draws; give `deadline_s`, or `select: random`"
        )
    trains_locally = isinstance(condition.method, LocalSgd)
    prefers_some = not has_trait(select, Trait.IMPARTIAL) and not isinstance(select, CohortRule)
    if prefers_some and slots >= clients and is_static and trains_locally:
        yield (
            f"`select: {select.type}` has nothing to choose, since all {clients} clients have a"
            " slot; give more `clients`, or lower `buffer_size` and `concurrency`"
        )
    candidates = select.candidates if isinstance(select, PowerOfChoice) else None
    if candidates is not None and candidates <= slots and condition.loop == "sync":
        yield (
            "`select: power_of_choice` takes all its candidates, so it ignores their losses; give"
            f" more than {slots} as `select.candidates`"
        )


def _method(condition: Condition, sizes: set[int], has_norms: bool) -> Iterator[str]:
    method, select = condition.method, condition.select
    if not isinstance(method, LocalSgd) or not sizes:
        return
    steps = (
        None
        if method.seconds or method.draws_work
        else {method.count_steps(size, 1.0) for size in sizes}
    )
    as_fedavg = f"`method: {method.type}` is FedAvg"
    if isinstance(method, FedAsync) and (condition.buffer_size > 1 or condition.loop != "async"):
        yield (
            "FedAsync mixes in each model as it arrives, but here it waits for a round; give"
            " `loop: async` and `buffer_size: 1`"
        )
    if type(method) is FedProx and not method.mu:
        yield f"{as_fedavg} with `mu: 0`; give a positive `method.mu`"
    elif type(method) is FedProx and steps == {1}:
        yield f"{as_fedavg} with one local step; give more `method.epochs` or `method.steps`"
    if type(method) is FedNova and not method.mu and steps is not None and len(steps) == 1:
        yield (
            f"{as_fedavg} when all clients take as many steps; give them unequal sizes, or limit"
            " their work by `method.seconds`"
        )
    if type(method) is FedBn and not has_norms:
        yield f"{as_fedavg} for a model without normalisation layers; use a model with some"
    if type(method) is QFedAvg:
        if not method.q:
            yield f"{as_fedavg} with `q: 0`; give a positive `method.q`"
        draws_by_size = isinstance(select, Random | WithReplacement) and select.by == "samples"
        takes_all = isinstance(select, Random) and condition.buffer_size >= condition.clients
        if len(sizes) > 1 and (takes_all or not draws_by_size):
            yield (
                "`method: qfedavg` ignores the clients' sizes unless it draws some of them by"
                " size; give `select: {type: random, by: samples}` and a `buffer_size` below"
                " `clients`"
            )


def _limits(condition: Condition, sizes: set[int]) -> Iterator[str]:
    method = condition.method
    if not isinstance(method, LocalSgd) or not sizes or method.steps is None or method.seconds:
        return
    most = max(method.count_steps(size, 1.0) for size in sizes)
    if method.epochs is not None and most < method.steps:
        yield (
            f"no client takes the {method.steps} of `method.steps`, since `method.epochs:"
            f" {method.epochs}` ends its work after at most {most}; give `epochs: null`, or remove"
            " `steps`"
        )


def _sizes_twice(condition: Condition, sizes: set[int]) -> Iterator[str]:
    method = condition.method
    if not weighs_drawn_by_size(condition) or len(sizes) < 2:
        return
    if isinstance(method, LocalSgd) and method.shares == "samples":
        remedy = "give `method.shares: uniform`, or `select.by: uniform`"
    elif isinstance(method, FedSgd | Flower):
        remedy = f"`method: {method.type}` has no other `shares`, so give `select.by: uniform`"
    else:
        return
    yield (
        "clients are drawn by their sizes, and the mean weighs them by size again, so large ones"
        f" count twice; {remedy}"
    )


# ---- Finds settings that the rest of a condition leaves without effect.
#
# The baselines of an experiment share settings that only some of them use, so these are warnings.


def without_effect(condition: Condition) -> Iterator[str]:
    """Yield a warning for each such setting."""
    for rule in (_evaluation, _shares, _slots, _notices, _faults, _after_the_end):
        for setting, why in rule(condition):
            yield f"`{setting}` has no effect, since {why}"


Found = Iterator[tuple[str, str]]
"""Settings, each with its `reason; remedy`."""


def _evaluation(condition: Condition) -> Found:
    given = condition.eval
    if not given.every:
        of_shared = () if condition.method.has_personal_models else ("per_client",)
        for name in ("rows", "seconds", "blocks", "train_set", "initial", *of_shared):
            if getattr(given, name):
                yield f"eval.{name}", "`eval.every` is 0; remove it, or give `eval.every: 1`"
    elif given.blocks and not given.seconds:
        yield "eval.blocks", "an evaluation takes no time; give `eval.seconds`"
    if given.held_out_after == "assignment" and not given.held_out and _is_built_in_task(condition):
        yield "eval.held_out_after", "no samples are held out; give `eval.held_out`"


def _is_built_in_task(condition: Condition) -> bool:
    """A user's task may have a test set for each client."""
    return acting_type(condition.task) in ("toy", "surrogate")


def _shares(condition: Condition) -> Found:
    method, aggregate = condition.method, condition.aggregate
    rule = aggregate.before if isinstance(aggregate, ClipEach) else aggregate
    if not isinstance(method, LocalSgd) or not has_trait(rule, Trait.UNWEIGHTED):
        return
    if method.shares != type(method).model_fields["shares"].default:
        yield "method.shares", f"`aggregate: {rule.type}` weighs all updates alike; remove it"


def _slots(condition: Condition) -> Found:
    if condition.loop == "sync":
        if condition.refill != "at_close":
            yield "refill", "`loop: sync` fills slots only when a round opens; give `loop: async`"
    elif condition.over_select > 1:
        yield "over_select", "the loop is `async`; raise `concurrency` instead"
    elif condition.stragglers != "keep":
        yield "stragglers", "the loop is `async`; limit late updates with `staleness`"


def _notices(condition: Condition) -> Found:
    if not condition.availability.notice_s:
        return
    if condition.awareness != "notified":
        yield "availability.notice_s", "the server gets no notices; give `awareness: notified`"
    elif condition.availability.trace == "syn_0":
        yield "availability.notice_s", "only a trace has notices; give `availability.trace`"


def _faults(condition: Condition) -> Found:
    faults = condition.faults
    for time, share in (("late_s", "late"), ("retry_s", "lost")):
        is_given = getattr(faults, time) != type(faults).model_fields[time].default
        if is_given and not getattr(faults, share):
            yield f"faults.{time}", f"no message is {share}; give `faults.{share}`"


def _after_the_end(condition: Condition) -> Found:
    stop, remedy = condition.stop, "give an earlier one, or let the run go on longer"
    if stop.rule is None and stop.rule_reads != "test":
        yield "stop.rule_reads", "there is no `stop.rule`; give one, or remove it"
    limits = [stop.cycles, stop.rounds if _commits_in_each_cycle(condition) else None]
    cycles = min(filter(None, limits), default=None)
    for change in condition.changes:
        if cycles is not None and change.cycle >= cycles:
            yield (
                f"changes: cycle {change.cycle}",
                f"the run ends with cycle {cycles - 1}; {remedy}",
            )
    population = condition.population
    times = {
        "population.joins": population.joins.values(),
        "population.leaves": population.leaves.values(),
        "faults.partitions": [outage.at_s for outage in condition.faults.partitions],
        "faults.crashes": [outage.at_s for outage in condition.faults.crashes],
    }
    for setting, seconds in times.items():
        if stop.runtime_s is not None and min(seconds, default=0) > stop.runtime_s:
            yield setting, f"its first time is after `stop.runtime_s`; {remedy}"


def _commits_in_each_cycle(condition: Condition) -> bool:
    """A cycle without updates commits nothing, and an algorithm may decide for itself."""
    may_be_empty = condition.deadline_s is not None or acting_type(condition.select) == "poisson"
    decides = isinstance(condition.method, Algorithm) or any(
        "commit" in change.fields for change in condition.changes[:-1]
    )
    return acting_type(condition.commit[0]) == "agg_goal" and not (may_be_empty or decides)


# ---- Finds settings that replace the part after which a baseline is named.


def replaced_namesakes(condition: Condition, baseline: Fields) -> dict[str, tuple[str, str]]:
    """Return the baseline's type and the condition's, for each such part."""
    name, replaced = condition.baseline.lower(), {}
    usual_loop = baseline.get("loop") or condition.method.defaults.get("loop", "sync")
    if condition.loop != usual_loop:
        replaced["loop"] = usual_loop, str(condition.loop)
    for field in ("method", "select", "rate", "server_opt"):
        written, policy = baseline.get(field), getattr(condition, field)
        wanted = written.get("type") if isinstance(written, Mapping) else None
        is_random = (field, wanted) == ("select", "fedbuff")  # it draws as most baselines do
        if wanted is None or acting_type(policy) == wanted or is_random:
            continue
        is_namesake = METHOD_NAMES.get(name, name).endswith(wanted)
        if is_namesake or (name, field) == ("fedavgm", "server_opt"):
            replaced[field] = wanted, policy.type
    return replaced


def check_namesakes(
    condition: Condition, baseline: Fields, shared: Fields, own: Sequence[Fields]
) -> None:
    """Refuse a setting of several baselines that turns one of them into another algorithm.

    own: the layers that are for this baseline alone. They may replace a part, as an ablation does.
    """
    for field, (wanted, found) in replaced_namesakes(condition, baseline).items():
        if not _chooses(shared.get(field)) or any(_chooses(layer.get(field)) for layer in own):
            continue
        is_asynchronous = "async" in condition.baseline or condition.baseline == "fedbuff"
        if (field == "loop" and not is_asynchronous) or _extends(getattr(condition, field), wanted):
            continue
        raise ConfigError(
            f"`{field}: {found}` is given to several baselines, so `{condition.baseline}` would"
            f" run without its own `{field}: {wanted}`",
            "give it only to those that should have it; to share mere settings, leave out the"
            " `type`, as in `method: {lr: 0.05}`",
        )


def _chooses(value: Any) -> bool:
    return "type" in value if isinstance(value, Mapping) else value is not None


def _extends(policy: Any, wanted: str) -> bool:
    """Whether it is a user's subclass of that type."""
    bases = (getattr(base, "model_fields", {}).get("type") for base in type(policy).__mro__)
    is_own = is_external(policy) and ":" in acting_type(policy)
    return is_own and any(each and each.default == wanted for each in bases)
