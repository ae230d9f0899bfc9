"""Each selection follows `select`.

Selectors that draw at random are repeated exactly. Of those that score clients, the recorded
scores are held against what the clients have reported (`parity.adherence.selection_scores`).
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import count
from math import log
from typing import Any

import numpy as np

from flame.policies.select import Random
from parity.adherence.recorded_selections import RecordedChoice, choices_of
from parity.adherence.selection_scores import RepeatedPacer, by_oort, by_reported_loss, by_scores
from parity.adherence.tolerances import Unchecked, is_users
from parity.derived.policy_changes import condition_in
from parity.run_pair import Run
from parity.single_run_checks import CheckResult

NO_POOL = "the eligible clients can't be reconstructed"
NO_PACER = "the pacer isn't repeated with dropped stragglers or a changing selector"
ONLY_CHOSEN = "only the chosen have recorded scores, so the ranking isn't checked"


class Unknowable(Exception):
    """The records don't say enough to check a selection."""


def check_selections(run: Run) -> CheckResult:
    """Check the selector's name, its choice, and that the chosen clients got the assignments."""
    at, unchecked, faults, checked = partial(condition_in, run), Unchecked(), list[str](), 0
    pacer = _pacer_of(run)
    for choice in choices_of(run):
        rule = at(choice.cycle).select
        found = list(_general_faults(rule, choice))
        if is_users(rule):
            unchecked.add_users("select", rule)
        elif rule.type not in BY_SELECTOR:
            unchecked.add(f"no check repeats `select: {rule.type}`")
        elif not found:
            try:
                found += BY_SELECTOR[rule.type](rule, choice)
                checked += 1
            except Unknowable as why:
                unchecked.add(str(why))
        if choice.percentile is not None and not is_users(rule):
            if pacer is None or choice.missed:
                unchecked.add(NO_PACER)
            else:
                found += filter(None, [pacer.fault(choice)])
        faults += [f"cycle {choice.cycle}: `select: {rule.type}` {fault}" for fault in found]
    is_scored = run.frame("selection", "scores")["scores"].count() > 0
    return CheckResult(checked, faults, unchecked.note(ONLY_CHOSEN if is_scored else ""))


def _pacer_of(run: Run) -> RepeatedPacer | None:
    rule = run.condition.select
    is_changed = any("select" in change.fields for change in run.condition.changes)
    return RepeatedPacer(rule) if BY_SELECTOR.get(rule.type) is by_oort and not is_changed else None


def _general_faults(rule: Any, choice: RecordedChoice) -> Iterator[str]:
    if choice.policy != rule.type:
        yield f"is in the condition, but the run used `{choice.policy}`"
    if strangers := sorted(set(choice.assigned) - set(choice.chosen)):
        yield f"chose {_names(choice.chosen)}, but {_names(strangers)} got an assignment"
    if len(choice.chosen) > choice.slots:
        yield f"chose {len(choice.chosen)} clients for {choice.slots} free slots"


def _names(nodes: list[str]) -> str:
    return f"[{' '.join(nodes[:8])}{' ...' if len(nodes) > 8 else ''}]"


def _pool(choice: RecordedChoice) -> list[str]:
    pool = choice.pool()
    if pool is None:
        raise Unknowable(NO_POOL)
    return pool


def _compare(choice: RecordedChoice, ranked: list[str]) -> Iterator[str]:
    wanted = sorted(ranked[: len(choice.chosen)])
    if sorted(choice.chosen) != wanted:
        yield f"gives {_names(wanted)}, but the run chose {_names(choice.chosen)}"


def _by_name(rule: Any, choice: RecordedChoice) -> Iterator[str]:
    return _compare(choice, sorted(_pool(choice)))


def _uniformly(rule: Any, choice: RecordedChoice) -> Iterator[str]:
    """Repeat the first steps of a Fisher-Yates shuffle of the eligible clients."""
    if len(choice.chosen) >= choice.eligible:
        return
    if choice.places is None:
        raise Unknowable("releases up to 0.4 don't record `selection.places`")
    swapped, drawn = dict[int, int](), set[int]()
    for step in range(len(choice.chosen)):
        other = step + choice.derive("select", choice.number, step) % (choice.eligible - step)
        drawn.add(swapped.get(other, other))
        swapped[other] = swapped.get(step, step)
    if drawn != set(choice.places):
        yield f"draws other clients with this seed than {_names(choice.chosen)}"


def _at_random(rule: Any, choice: RecordedChoice) -> Iterator[str]:
    if not choice.condition.same_clients or rule.every != "cycle":
        return _by_turn(rule, choice)
    path = "cohort", choice.cycle, choice.earlier
    if rule.by == "samples":
        return _by_samples(choice, *path)
    return _first_of_all(choice, choice.condition.nodes, key=choice.derive(*path))


def _first_of_all(choice: RecordedChoice, nodes: Sequence[str], key: int) -> Iterator[str]:
    """Repeat the shuffle of `same_clients`: no eligible client comes before a chosen one."""
    if len(choice.chosen) >= choice.eligible:
        return
    stream, chosen = np.random.Philox(key=key), [*map(nodes.index, choice.chosen)]
    drawn = np.empty(0, np.uint64)
    while not np.isin(chosen, drawn).all():
        drawn = np.append(drawn, stream.random_raw(len(drawn) + 64) % np.uint64(len(nodes)))
    numbers, firsts = np.unique(drawn, return_index=True)
    is_chosen = np.isin(numbers, chosen)
    passed = numbers[~is_chosen & (firsts < firsts[is_chosen].max(initial=0))]
    is_too_many = len(passed) > len(nodes) - choice.eligible
    if is_too_many or (len(passed) and np.isin([*map(nodes.index, _pool(choice))], passed).any()):
        yield f"draws other clients with this seed than {_names(choice.chosen)}"


def _by_turn(rule: Any, choice: RecordedChoice) -> Iterator[str]:
    turns = {"cycle": choice.number, "commit": choice.version, "round": choice.round}
    turn = turns[rule.every] if rule.every in turns else choice.version // rule.every
    if rule.by == "samples":
        return _by_samples(choice, "select", turn)
    if rule.every == "cycle":
        return _uniformly(rule, choice)
    ranked = sorted(_pool(choice), key=lambda node: choice.derive("select", turn, node))
    return _compare(choice, ranked)


def _by_samples(choice: RecordedChoice, *path: int | str) -> Iterator[str]:
    """Repeat the race among the clients whose number of samples is known."""
    races = {
        node: log((choice.derive(*path, node) + 1.0) / 2.0**64) / samples
        for node in _pool(choice)
        if (samples := choice.samples.get(node))
    }
    winners = [node for node in choice.chosen if node in races]
    losers = races.keys() - set(winners)
    if not (winners and losers):
        raise Unknowable("too few clients have recorded their number of samples")
    last, best = min(winners, key=races.__getitem__), max(sorted(losers), key=races.__getitem__)
    if races[best] > races[last] * (1 - 1e-9):
        yield f"with `by: samples` draws `{best}` before `{last}`, but the run chose the latter"


def _by_coins(rule: Any, choice: RecordedChoice) -> Iterator[str]:
    if choice.earlier:
        yield from _uniformly(rule, choice)
        return
    # Of a user's subclass of `DpMean`, a stored condition has only the settings.
    if hasattr(choice.condition.aggregate, "secret_file"):
        raise Unknowable("`aggregate: dp` draws cohorts with a seed of its own")
    pool = _pool(choice)
    for toss in count():
        path = ("select", choice.number, "coin", toss)
        heads = sorted(n for n in pool if choice.derive(*path, n) < rule.rate * 2**64)
        if heads:
            break
    if heads != sorted(choice.chosen):
        yield f"gives {_names(heads)}, but the run chose {_names(choice.chosen)}"


def _with_replacement(rule: Any, choice: RecordedChoice) -> Iterator[str]:
    if choice.earlier:
        yield from _by_turn(Random(by=rule.by), choice)
        return
    draws = range(choice.condition.buffer_size)
    numbers = [choice.derive("select", choice.number, draw) for draw in draws]
    if rule.by == "uniform":
        name_at = dict(zip(choice.places or (), choice.chosen, strict=True))
        drawn = [name_at.get(number % choice.eligible, "another") for number in numbers]
    else:
        names = sorted(_pool(choice))
        if any(node not in choice.samples for node in names):
            raise Unknowable("too few clients have recorded their number of samples")
        ends = np.cumsum([choice.samples[node] for node in names])
        drawn = [names[np.argmax(ends > number % int(ends[-1]))] for number in numbers]
    counted = sorted(node for node in drawn if node in choice.assigned)
    if set(drawn) != set(choice.chosen) or counted != sorted(choice.assigned):
        yield f"draws {_names(sorted(drawn))}, but the run took {_names(sorted(choice.assigned))}"


def _by_rest(rule: Any, choice: RecordedChoice) -> Iterator[str]:
    """REFL takes a resting client only after all who have rested longer."""

    def tiredness(node: str) -> int:
        last = choice.last_chosen.get(node)
        return -1 if last is None or choice.cycle - last > rule.rest else last

    others = sorted(set(_pool(choice)) - set(choice.chosen))
    if others and choice.chosen:
        tired, rested = max(choice.chosen, key=tiredness), min(others, key=tiredness)
        if tiredness(tired) > tiredness(rested):
            yield f"with `rest: {rule.rest}` prefers `{rested}`, but the run chose `{tired}`"


BY_SELECTOR: dict[str, Callable[[Any, RecordedChoice], Iterator[str]]] = {
    "all": _by_name,
    "random": _at_random,
    "fedbuff": _uniformly,
    "poisson": _by_coins,
    "with_replacement": _with_replacement,
    "refl": _by_rest,
    "oort": by_oort,
    "async_oort": by_oort,
    "power_of_choice": by_reported_loss,
    "oracle": by_scores,
    "feddance": by_scores,
}
