"""Real runs that don't wait for modelled delays: `--no-wait`, `--free` and `--delays off`."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any

from flame.config.condition import Condition
from flame.config.free_runs import check_method, check_no_rule, free_patches, is_free
from flame.config.layers import Patch
from flame.config.world import World
from flame.errors import ConfigError
from flame.launch.preflight.run_plan import RunPlan


def check_pacing(condition: Condition, world: World) -> None:
    """Raise ConfigError if leaving out the delays would give a run that nobody asked for."""
    if is_free(condition):
        check_method(condition)
    if world.kind == "real" and not world.wait and condition.tier != "exact":
        raise ConfigError(
            "`--no-wait` (`wait=False`) keeps the modelled order, but here updates count as they"
            " arrive",
            "remove it: a free run waits for no delays anyway"
            if is_free(condition)
            else "remove it; `--free` (`free=True`) runs in arrival order without modelled delays",
        )


def paced(
    planned: Callable[[Sequence[Patch]], RunPlan],
    patches: Sequence[Patch],
    given: Mapping[str, Any],
    typed: Collection[str],
) -> RunPlan:
    """Return the plan with `--free` or `--delays off` applied. Raises ConfigError.

    planned: makes the plan for some patches.
    given, typed: the values of all flags, and the names of those that the user typed.
    """
    plan = planned([*free_patches("--free"), *patches] if given["free"] else patches)
    if given["free"]:
        check_no_rule(*planned([*free_patches("--free", "system_model"), *patches]).conditions)
        _check_free(plan)
    elif given["delays"] == "off" and plan.real is not None and "wait" not in typed:
        tiers = {condition.tier for condition in plan.conditions}
        if tiers == {"fidelity"}:  # in arrival order, a run that doesn't wait is a free one
            check_no_rule(*plan.conditions)
            plan = planned([*patches, *free_patches("--delays off")])
        elif tiers == {"exact"}:
            real = plan.worlds[-1].model_copy(update={"wait": False})
            plan = replace(plan, worlds=[*filter(None, [plan.sim]), real])
    for condition in plan.conditions:
        check_pacing(condition, plan.worlds[-1])
    return plan


def _check_free(plan: RunPlan) -> None:
    if not all(map(is_free, plan.conditions)):
        raise ConfigError(
            "`--free` runs without modelled delays, but another flag sets some", "use one of them"
        )
    if plan.real is None and plan.worlds[0].latency is None:
        raise ConfigError(
            "`--free` takes its times from real devices, and `--mode sim` has none",
            "use `--mode real`, or `--mode both` to simulate the twin too",
        )
