"""The recorded weights are those that entered the model.

Each update records its value at one coordinate, and each commit records G and the model there. A
weighted mean and a step of SGD treat all coordinates alike, so one is enough to follow them.

The coordinate changes with each commit, so a commit with an update from before the last one is left
out. So are robust and private aggregation, `feddyn`, `fednova`, `qfedavg`, and other optimizers.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any, NamedTuple

from flame.config import Condition
from parity.adherence.tolerances import Unchecked, is_users
from parity.derived.policy_changes import condition_in
from parity.run_pair import Run
from parity.single_run_checks import CheckResult

ROUNDING = 1e-6
"""Share of the terms by which a sum may be off. float32 rounds by 6e-8."""
TINY = 1e-36
"""Below this, float32 loses digits."""
NO_MEANS = ("feddyn", "fednova", "qfedavg")
"""Methods whose step is more than the mean of the updates."""
BY_SAMPLES = ("fedsgd", "flower")
"""Methods that weigh by samples, and have no setting `shares`."""


class MergedValue(NamedTuple):
    """One update of a commit, at the recorded coordinate.

    has_waited: whether it was accepted before the last commit, whose coordinate was another.
    """

    value: float | None
    rate: float
    samples: int | None
    has_waited: bool


def check_merges(run: Run) -> CheckResult:
    """Check that each commit is the weighted mean of its updates, and that SGD applies it."""
    if why := _why_no_mean(run.condition):
        return CheckResult(0, note=why)
    at, unchecked, faults, checked = partial(condition_in, run), Unchecked(), list[str](), 0
    for close, pool in _commits(run):
        condition = at(close["cycle"])
        if why := _why_unknown(close["spot"], pool):
            unchecked.add(why)
            continue
        checked += 1
        found = (*_mean_faults(condition, close, pool), *_step_faults(condition, close))
        faults += [f"cycle {close['cycle']}: {fault}" for fault in found]
    others = {phase.server_opt.type for phase in map(at, run.rounds["cycle"])} - {"sgd"}
    steps = "".join(f"; the step of `server_opt: {name}` isn't checked" for name in sorted(others))
    return CheckResult(checked, faults, (unchecked.note() + steps).removeprefix("; "))


def _why_no_mean(condition: Condition) -> str | None:
    method = condition.method
    if is_users(method):
        return f"`method: {method.type}` is your own code"
    if method.type in NO_MEANS:
        return f"the step of `method: {method.type}` is no weighted mean"
    if condition.aggregate.type != "mean":
        return f"`aggregate: {condition.aggregate.type}` is no weighted mean"
    return None


def _commits(run: Run) -> Iterator[tuple[dict[str, Any], list[MergedValue]]]:
    """Yield the record of each commit, with the updates of all cycles of its bin."""
    accepts = run.accepts("id", "spot", "model_version")
    values = dict(accepts.select("id", "spot").iter_rows())
    accepted_at = dict(accepts.select("id", "model_version").iter_rows())
    samples = dict(run.frame("trainer_round", "id", "samples").iter_rows())
    times = dict(run.frame("dispatch", "id", "times").iter_rows())
    pool: list[MergedValue] = []
    closes = run.rounds.select("cycle", "round", "model_version", "committed", "cohort", "spot")
    for close in closes.iter_rows(named=True):
        pool += [
            MergedValue(
                values.get(each["id"]),
                each["rate"],
                samples.get(each["id"]),
                accepted_at.get(each["id"]) != close["model_version"],
            )
            for each in close["cohort"]
            for _ in range(times.get(each["id"]) or 1)
        ]
        if close["committed"]:
            yield close, pool
            pool = []


def _why_unknown(spot: list[float | None] | None, pool: list[MergedValue]) -> str | None:
    if spot is None or any(each.value is None for each in pool):
        return "releases up to 0.4 don't record `spot`"
    if any(each.has_waited for each in pool):
        return "an update beyond K has waited for the next commit, which records another coordinate"
    if None in spot:
        return "the model isn't finite"
    if any(each.samples is None for each in pool):
        return "a client's record is missing"
    if not (spot[0] or any(each.value for each in pool)):
        return "all updates are 0 at the recorded coordinate"
    return None


def _mean_faults(
    condition: Condition, close: dict[str, Any], pool: list[MergedValue]
) -> Iterator[str]:
    method = condition.method
    by_samples = method.type in BY_SAMPLES or getattr(method, "shares", None) == "samples"
    shares = [(each.samples or 0) if by_samples else 1 for each in pool]
    total = sum(shares) or 1
    terms = [
        (each.value or 0.0) * each.rate * share / total
        for each, share in zip(pool, shares, strict=True)
    ]
    step, wanted = close["spot"][0], sum(terms)
    if abs(step - wanted) > ROUNDING * sum(map(abs, terms)) + TINY:
        weights = f"`rate: {condition.rate.type}`" + (" and the samples" if by_samples else "")
        yield (
            f"the weights of {weights} didn't enter the model as recorded: at one coordinate G is"
            f" {step:.7g}, but they give {wanted:.7g}"
        )


def _step_faults(condition: Condition, close: dict[str, Any]) -> Iterator[str]:
    rule = condition.server_opt
    if rule.type != "sgd":
        return
    step, before, after = close["spot"]
    lr = rule.lr * (max(1 - close["round"] / rule.rounds, 0) if rule.rounds else 1)
    if abs(before - lr * step - after) > ROUNDING * (abs(before) + abs(lr * step)) + TINY:
        yield (
            f"a weight moved by {after - before:.7g}, but `server_opt: sgd` with a rate of {lr:g}"
            f" moves it by {-lr * step:.7g}"
        )
