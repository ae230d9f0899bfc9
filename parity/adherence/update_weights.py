"""The weight of each update follows `rate`, and its fate follows `staleness`."""

from collections import deque
from collections.abc import Iterator
from functools import partial
from math import exp, isfinite
from typing import Any

import orjson

from flame.config import Condition
from parity.adherence.tolerances import EQUAL, Unchecked, is_close, is_users, number
from parity.derived.policy_changes import condition_in
from parity.run_pair import Run
from parity.single_run_checks import CheckResult

Row = dict[str, Any]


def check_rates(run: Run) -> CheckResult:
    """Check the name of the rate in each cycle, and compute the weight of each update again."""
    at, unchecked = partial(condition_in, run), Unchecked()
    faults = [
        (cycle, f"the condition has `rate: {at(cycle).rate.type}`, but the run used `{used}`")
        for cycle, used in run.rounds.select("cycle", "rate_policy").iter_rows()
        if used != at(cycle).rate.type
    ]
    given, reduced, gated = dict[int, float](), 0, 0
    for update in _accepted(run):
        rate = at(update["cycle"]).rate
        if is_users(rate):
            unchecked.add_users("rate", rate)
            continue
        given[update["id"]] = update["rate"]
        reduced, gated = reduced + (update["rate"] != 1), gated + bool(update["gated"])
        faults += [
            (update["cycle"], f"`{update['trainer']}` (id {update['id']}) {fault}")
            for fault in _weight_faults(rate, update)
        ]
    for cycle, cohort, only_noise in run.rounds.select("cycle", "cohort", "only_noise").iter_rows():
        if not only_noise:
            faults += [(cycle, fault) for fault in _cohort_faults(at(cycle).rate, cohort, given)]
        elif any(each["rate"] for each in cohort):
            faults.append((cycle, "the draw was empty, but an update is merged with a weight"))
    effect = f"{reduced} weights below 1" + (f", {gated} for their direction" if gated else "")
    in_order = [f"cycle {cycle}: {what}" for cycle, what in sorted(faults, key=lambda f: f[0])]
    if run.level != "full":
        effect = f"`level: {run.level}` has only the name of the rate"
    return CheckResult(len(given), in_order, unchecked.note("" if unchecked else effect))


def _accepted(run: Run) -> Iterator[Row]:
    """Yield the accepted updates.

    is_first: whether no other update waits. A scheduler may leave some when a cycle closes.
    has_direction: whether it and a waiting update are known to have one.
    """
    columns = ("id", "trainer", "staleness", "utility", "rate", "parts", "gated", "spot")
    closes = deque(run.rounds.select("cycle", "cohort").iter_rows())
    waiting, moving = set[int](), set[int]()
    for update in run.accepts(*columns).iter_rows(named=True):
        while closes and closes[0][0] < update["cycle"]:
            used = {each["id"] for each in closes.popleft()[1]}
            waiting -= used
            moving -= used
        yield update | {"is_first": not waiting, "has_direction": bool(moving and update["spot"])}
        waiting.add(update["id"])
        if update["spot"] and update["rate"]:
            moving.add(update["id"])


def _weight_faults(rate: Any, update: Row) -> Iterator[str]:
    if rate.type == "grad_aware":
        yield from _grad_aware_faults(rate, update)
    elif not is_close(update["rate"], wanted := _by_age(rate, update)):
        yield _wrong_weight(rate, update, wanted)


def _wrong_weight(rate: Any, update: Row, wanted: float) -> str:
    return (
        f"has the weight {number(update['rate'])} at staleness {update['staleness']:g}, but"
        f" `rate: {rate.type}` gives {number(wanted)}"
    )


def _by_age(rate: Any, update: Row) -> float:
    """Return the weight that follows from an update's staleness and utility."""
    age, utility = 1 + max(update["staleness"], 0), update["utility"]
    if rate.type == "fedbuff":
        return float(age**-0.5)
    if rate.type == "felix":
        known = utility if utility is not None and isfinite(utility) else 0.0
        return float(min(1, rate.c * age**-rate.a + (1 - rate.c) * (1.5 - (1 + known) ** -rate.b)))
    if rate.type == "refl" and age > 1:
        return float((1 - rate.b) / age)
    return 1.0


def _grad_aware_faults(rate: Any, update: Row) -> Iterator[str]:
    parts = orjson.loads(update["parts"] or "{}")
    cos, inverse = parts.get("cos"), parts.get("inverse_variance")
    if cos is None and update["has_direction"]:
        yield "wasn't compared with the earlier updates of its cycle, as `rate: grad_aware` says"
    if cos is not None and update["is_first"]:
        yield "is the first of its cycle, but `rate: grad_aware` compared it with others"
    if (inverse is None) != (rate.var_ref is None) or not 0 <= (inverse or 0) <= 1:
        yield f"has the factor {number(inverse)} for `rate.var_ref: {number(rate.var_ref)}`"
    is_against = cos is not None and cos < rate.floor
    if bool(update["gated"]) != is_against:
        yield (
            f"has the cosine {number(cos)}, but `rate: grad_aware` with `floor: {rate.floor:g}`"
            f" {'did not reduce' if is_against else 'reduced'} it"
        )
    base = parts.get("base", 1.0) if is_users(rate.base) else _by_age(rate.base, update)
    align = max(cos + 1, 0) / (rate.floor + 1) if is_against else 1.0
    wanted = base * align * (1.0 if inverse is None else inverse)
    if not is_close(update["rate"], wanted):
        yield _wrong_weight(rate, update, wanted)


def _cohort_faults(rate: Any, cohort: list[Row], given: dict[int, float]) -> Iterator[str]:
    """Hold the weights at the close against those that were given on arrival."""
    if is_users(rate) or not cohort or any(each["id"] not in given for each in cohort):
        return
    if rate.type == "refl":
        yield from _refl_faults(rate, cohort, given)
        return
    for each in cohort:
        if not is_close(each["rate"], given[each["id"]]):
            yield (
                f"`{each['trainer']}` (id {each['id']}) is merged with the weight"
                f" {number(each['rate'])}, but `rate: {rate.type}` gave it"
                f" {number(given[each['id']])}"
            )


def _refl_faults(rate: Any, cohort: list[Row], given: dict[int, float]) -> Iterator[str]:
    """Distances aren't recorded, so the bonus of a stale update is known only within bounds."""
    mean = sum(each["rate"] for each in cohort) / len(cohort)
    if not is_close(mean, 1.0):
        yield f"the weights have the mean {number(mean)}, but `rate: refl` makes it 1"
    fresh = next((each["rate"] for each in cohort if each["staleness"] <= 0), None)
    least, most = (rate.b * (1 - exp(-gap) / rate.exp_divisor) for gap in (0, 1))
    for each in cohort if fresh else ():
        low, high = (least, most) if each["staleness"] > 0 else (0.0, 0.0)
        if not low - EQUAL <= each["rate"] / fresh - given[each["id"]] <= high + EQUAL:
            yield (
                f"`{each['trainer']}` (id {each['id']}) has {number(each['rate'] / fresh)} times"
                " the weight of a fresh update, which `rate: refl` can't give"
            )


def check_staleness(run: Run) -> CheckResult:
    """Compute each update's staleness again, and whether `staleness` accepts it."""
    at, unchecked, faults = partial(condition_in, run), Unchecked(), list[str]()
    sent = run.frame("dispatch", "id", "cycle", "model_version", "iteration", "stamp_ns")
    columns = ("id", "trainer", "cycle", "model_version", "iteration", "staleness", "interval_ns")
    updates = run.frame("accepted", *columns, "accepted", "reason").join(
        sent.unique("id"), on="id", suffix="_sent", maintain_order="left"
    )
    for update in updates.iter_rows(named=True):
        condition = at(update["cycle"])
        if is_users(condition.staleness):
            unchecked.add_users("staleness", condition.staleness)
        faults += [
            f"cycle {update['cycle']}: `{update['trainer']}` (id {update['id']}) {fault}"
            for fault in _staleness_faults(condition, update)
        ]
    rejected = updates.height - int(updates["accepted"].sum())
    return CheckResult(updates.height, faults, unchecked.note(f"{rejected} rejected"))


def _staleness_faults(condition: Condition, update: Row) -> Iterator[str]:
    ages = {
        "version": update["model_version"] - update["model_version_sent"],
        "cycle": update["cycle"] - update["cycle_sent"],
        "stamp": (update["interval_ns"][-1] - update["stamp_ns"]) / 1e9,
    }
    unit = condition.staleness_unit
    rule: Any = condition.staleness
    if not is_close(update["staleness"], ages[unit]):
        yield (
            f"has the staleness {number(update['staleness'])}, but `staleness_unit: {unit}` gives"
            f" {number(ages[unit])}"
        )
    if is_users(rule) or update["reason"] == "not_finite":
        return
    is_too_old = (rule.type != "accept" and ages["version"] != 0) or (
        rule.type == "exact" and update["iteration"] != update["iteration_sent"]
    )
    if update["accepted"] == is_too_old:
        did, should = ("accepted", "rejects") if is_too_old else ("rejected", "accepts")
        yield f"was {did}, but `staleness: {rule.type}` {should} it"
