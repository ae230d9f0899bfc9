"""Which corrected rules may have acted on a run that was stored without a `format`.

Up to release 0.13, a correction added a setting that could switch back to the old rule. A run that
lacks such a switch is older than its correction. This list is closed: see `corrections`.
"""

from collections.abc import Mapping
from typing import Any

SWITCHES = {
    "accounting": "corrected",
    "buffers": "by_method",
    "departures": "corrected",
    "eval.held_out_after": "evaluation",
    "eval.measuring": "current",
    "forward_mode": "corrected",
    "frozen_weights": "loaded",
    "inference": "verified",
    "last_layer": "applied",
    "local_step": "same",
    "merging": "checked",
    "participation": "corrected",
    "partition.reading": "checked",
    "partition.remainder": "spread",
    "selectors": "published",
    "stop.stall.idle_evaluations": "corrected",
    "task.computes": "few",
    "task.reading": "checked",
    "tf32": "off",
    "timing": "corrected",
}
"""Each with the value that stands for today's rule."""
STILL_SETTINGS = {"tf32", "task.computes", "eval.held_out_after", "partition.remainder"}
"""Of these, only the value `legacy` is gone."""
CORRECT_GRADIENTS = ("ditto", "fedasync", "feddyn", "fednova", "fedprox", "scaffold")
READ_UTILITY = ("async_oort", "felix", "grad_aware", "oort")


def may_have_acted(
    plain: Mapping[str, Any], stored: Mapping[str, Any], release: tuple[int, ...]
) -> set[str]:
    """Return the rules that act under these settings, if the run is older than their switch."""
    task, method, select, split = (
        _type(plain.get(name)) for name in ("task", "method", "select", "partition")
    )
    own_task, own_method, has_module = ":" in task, ":" in method, task not in ("toy", "surrogate")
    settings, scoring, absences = (
        _part(plain, name) for name in ("method", "eval", "availability")
    )
    phases = [plain, *(_part(change, "set") for change in plain.get("changes") or ())]
    selectors, rates = (
        {_type(each.get(key)) for each in phases for key in (name, f"{name}.type")}
        for name in ("select", "rate")
    )
    trace, drops = absences.get("trace", "syn_0"), plain.get("dropouts") == "drop"
    estimator, perturb = _part(settings, "estimator"), _part(settings, "perturb")
    charged, drawn = _part(estimator, "charged_as") or estimator, _part(perturb, "of") or perturb
    has_devices, has_method = plain.get("hardware"), "method" in plain
    size = (_part(plain, "task") or _part(plain, "surrogate")).get("parameters", 0)
    acts = {
        "accounting": True,
        "buffers": has_module and (method == "fedasync" or own_method),
        "costs": release < (0, 8) and (own_method or has_devices),
        "eval.held_out_after": scoring.get("held_out") or own_task,
        "eval.measuring": own_task or own_method or (method == "fedbn" and scoring.get("held_out")),
        "forward_mode": (has_devices or plain.get("count_work"))
        and (drawn.get("probes", 1) != 1 or ":" in _type(drawn))
        and (_type(charged) == "forward_ad" and not charged.get("chunk")),
        "frozen_weights": has_module and own_method,
        "inference": own_task,
        "last_layer": own_task and "head_epochs" in settings and not settings.get("head"),
        "local_step": has_module and (method in CORRECT_GRADIENTS or own_method),
        "merging": own_method,
        "participation": ("epochs" in settings and _any_of(READ_UTILITY, selectors | rates))
        or _any_of(("oracle", "refl"), selectors)
        or (trace == "file" or (trace != "syn_0" and drops)),
        "partition.reading": split == "column",
        "partition.remainder": split == "shards"
        or (has_module and split in ("uniform", "niid_label")),
        "selectors": _any_of(("async_oort", "oort", "power_of_choice"), {select})
        or plain.get("changes"),
        "task.computes": task == "surrogate" and size > 1024,
        "task.reading": task == "generative",
        "tf32": has_module
        and has_method
        and _part(stored, "world").get("device", "cpu") not in ("cpu", "mps"),
        "timing": own_method
        or (_part(plain, "delays").get("per_pass") and any(map(settings.get, ("steps", "seconds"))))
        or (absences.get("abandon_s") and drops)
        or (scoring.get("blocks") and any(_part(plain, "population").values()))
        or (scoring.get("blocks") and method == "algorithm"),
    }
    return {rule for rule, does in acts.items() if does}


def rules_that_ended(plain: Mapping[str, Any], verdict: str, reason: str) -> set[str]:
    """Return the rules that act only at the end of a run, if they may have ended this one."""
    leaving, stall = len(_part(_part(plain, "population"), "leaves")), _part(plain["stop"], "stall")
    are_too_few = leaving and plain.get("trainers", 0) - leaving < plain.get("goal", 0)
    has_waited = verdict == "STARVED" or (are_too_few and not plain.get("deadline_s"))
    has_stalled = verdict == "STALLED" and "evaluations" not in reason
    acts = {
        "departures": "departures" not in plain and plain.get("loop") == "sync" and has_waited,
        "idle_evaluations": "idle_evaluations" not in stall
        and (has_stalled and stall.get("window_s") == 7200),
    }
    return {rule for rule, does in acts.items() if does}


def _any_of(names: tuple[str, ...], types: set[str]) -> bool:
    """A user's class may do what any of them does."""
    return any(each in names or ":" in each for each in types)


def _part(plain: Any, name: str) -> dict[str, Any]:
    value = plain.get(name) if isinstance(plain, Mapping) else None
    return value if isinstance(value, dict) else {}


def _type(policy: Any) -> str:
    return str(policy.get("type") if isinstance(policy, dict) else policy)
