"""Finds baselines that are compared on unequal terms, or that have the same settings."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from math import isclose
from statistics import median_low

import orjson

from flame.config.checks.differences import with_shared_goal
from flame.config.condition import Condition
from flame.config.experiments import Resolved
from flame.config.fingerprint import SHARED
from flame.config.fleet.delays import PerPass
from flame.config.fleet.wan import Wan
from flame.config.layers import OF_METHOD, spelled_out
from flame.launch.preflight.estimates.measurements import LearnerFacts
from flame.launch.preflight.run_plan import RunPlan


def unshared_settings(plan: RunPlan) -> Iterator[str]:
    """Yield a warning for each difference that is no part of an algorithm. It may well be meant."""
    written = [each.written or each.condition for each in plan.baselines.values()]
    first, *others = with_shared_goal(written)
    for field in SHARED:
        if any(getattr(each, field) != getattr(first, field) for each in others):
            yield f"`{field}` differs between the baselines; if that isn't meant, set it for all"


def unequal_work(plan: RunPlan, measured: Mapping[str, LearnerFacts]) -> Iterator[str]:
    """Yield a warning if one delay stands for more work in one baseline than in another.

    That may be the user's model of time. Where it is only flame's default, tables claim no gain.
    """
    if all(_has_default_time(each.condition) for each in plan.baselines.values()):
        return
    work = {}
    for name, resolved in plan.baselines.items():
        condition, samples = resolved.condition, measured[name].samples
        follows_work = condition.delays.per_pass is not None or condition.hardware
        if len(plan.baselines) > 1 and not follows_work and samples:
            cost = condition.method.unit_cost(median_low(samples.values()))
            if cost is not None:
                work[name] = PerPass().passes(cost, None)
    ranked = sorted(work, key=work.__getitem__)
    if ranked and not isclose(least := work[ranked[0]], most := work[ranked[-1]]):
        yield (
            f"{ranked[-1]} does {most / least:.3g} times the work of {ranked[0]} for the same"
            " delay, so simulated time favours it; to let time follow work, set"
            " `delays.per_pass.batch_size=8`"
        )


def _has_default_time(condition: Condition) -> bool:
    """A run doesn't store the passes that a user's class declares, so a table can't know them."""
    is_modelled = "delays" in condition.model_fields_set or condition.network != Wan()
    return not (is_modelled or condition.system_model or condition.has_users_method)


# ---- Finds baselines that an experiment runs with the same settings.
#
# An experiment's settings win over a baseline's, and replace a list such as `commit` as a whole. So
# they can erase what made an arm differ. Twins may also be meant, so this is a note and no warning.


def twin_notes(baselines: Mapping[str, Resolved]) -> Iterator[str]:
    """Yield a note for each group of baselines that differ only in their names."""
    groups = defaultdict[bytes, list[str]](list)
    for name, resolved in baselines.items():
        settings = resolved.condition.model_dump(mode="json", exclude={"baseline", "seed"})
        groups[orjson.dumps(settings, option=orjson.OPT_SORT_KEYS)].append(name)
    for names in (names for names in groups.values() if len(names) > 1):
        replaced = [f"`{field}`" for field in _replaced([baselines[name] for name in names])]
        why = f", since the experiment replaces their {_listed(replaced)}" if replaced else ""
        yield f"{_listed(names)} have the same settings{why}"


def _replaced(twins: Sequence[Resolved]) -> list[str]:
    """Return the experiment's fields that have taken the place of those in which they differed."""
    given = {field for twin in twins for field in twin.given}
    first, *others = (spelled_out(twin.own) for twin in twins)
    differing = {
        field for own in others for field in {*first, *own} if first.get(field) != own.get(field)
    }
    if (differing - given).intersection(OF_METHOD):  # another method drops these
        differing.add("method")
    return sorted(differing & given)


def _listed(names: Sequence[str]) -> str:
    return " and ".join(filter(None, (", ".join(names[:-1]), names[-1])))
