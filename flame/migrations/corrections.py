"""Runs that were stored before a result was corrected go on as they began.

A stored condition has all settings of its time, so one that lacks a setting is older. It gets the
value `legacy` only where the correction can matter.
"""

from functools import partial
from typing import Any

WITHOUT_MODULE = ("toy", "surrogate")
CORRECTED_SELECTORS = ("async_oort", "oort", "power_of_choice")
CORRECT_GRADIENTS = ("ditto", "fedasync", "feddyn", "fednova", "fedprox", "scaffold")
READ_UTILITY = ("async_oort", "felix", "grad_aware", "oort")
GUARD_SWITCH = "idle_evaluations"
WITHOUT_GUARD_SWITCH: dict[str, Any] = {"stop": {"stall": {GUARD_SWITCH}}}
"""For `exclude` of a condition's dump. Only the seeds that stalled have the switch, so it must not
tell them from the others.
"""


def before_corrections(plain: dict[str, Any]) -> dict[str, Any]:
    """Return a stored condition with the local step, buffers and scores that it was run with."""
    task, method = _type(plain.get("task")), _type(plain.get("method"))
    if task not in WITHOUT_MODULE and (method in CORRECT_GRADIENTS or _is_external(method)):
        plain = {"local_step": "legacy"} | plain
    if task not in WITHOUT_MODULE and (method == "fedasync" or _is_external(method)):
        plain = {"buffers": "legacy"} | plain
    if _is_external(method):
        plain = {"merging": "legacy"} | plain
    if task not in WITHOUT_MODULE and _is_external(method):
        plain = {"frozen_weights": "legacy"} | plain
    if _is_external(task):
        plain = {"inference": "legacy"} | plain
    if _is_external(task) and _has_default_head(plain.get("method")):
        plain = {"last_layer": "legacy"} | plain
    evaluation = plain.get("eval")
    if isinstance(evaluation, dict) and (evaluation.get("held_out") or _is_external(task)):
        plain = plain | {"eval": {"held_out_after": "legacy"} | evaluation}
    if isinstance(evaluation, dict) and (
        _is_external(task)
        or _is_external(method)
        or (method == "fedbn" and evaluation.get("held_out"))
    ):
        plain = plain | {"eval": {"measuring": "legacy"} | plain["eval"]}
    return plain


def with_stored_selectors(plain: dict[str, Any]) -> dict[str, Any]:
    """Return a stored condition with the selectors that it was run with."""
    select = _type(plain.get("select"))
    if select in CORRECTED_SELECTORS or _is_external(select) or plain.get("changes"):
        return {"selectors": "legacy"} | plain
    return plain


def with_stored_timing(plain: dict[str, Any]) -> dict[str, Any]:
    """Return a stored condition with the modelled times that it was run with."""
    part = partial(_part, plain)
    ends_within_epoch = part("method").get("steps") or part("method").get("seconds")
    if (
        _is_external(_type(plain.get("method")))
        or (part("delays").get("per_pass") and ends_within_epoch)
        or (part("availability").get("abandon_s") and plain.get("dropouts") == "drop")
        or (part("eval").get("blocks") and any(part("population").values()))
        or (part("eval").get("blocks") and _type(plain.get("method")) == "algorithm")
    ):
        return {"timing": "legacy"} | plain
    return plain


def with_stored_participation(plain: dict[str, Any]) -> dict[str, Any]:
    """Return a stored condition with the utilities, forecasts and absences that it was run with."""
    settings = [plain, *(_part(change, "set") for change in plain.get("changes") or ())]
    selectors, rates = (
        {_type(each.get(key)) for each in settings for key in (name, f"{name}.type")}
        for name in ("select", "rate")
    )
    reads_utility = any(name in READ_UTILITY or _is_external(name) for name in selectors | rates)
    trace = _part(plain, "availability").get("trace", "syn_0")
    if (
        (reads_utility and "epochs" in _part(plain, "method"))
        or any(name in ("oracle", "refl") or _is_external(name) for name in selectors)
        or (trace != "syn_0" and plain.get("dropouts") == "drop")
        or trace == "file"
    ):
        return {"participation": "legacy"} | plain
    return plain


def with_stored_forward_mode(plain: dict[str, Any]) -> dict[str, Any]:
    """Return a stored condition whose devices are charged for their perturbations as they were."""
    estimator, perturb = (_part(_part(plain, "method"), name) for name in ("estimator", "perturb"))
    charged, drawn = _part(estimator, "charged_as") or estimator, _part(perturb, "of") or perturb
    has_several = drawn.get("probes", 1) != 1 or _is_external(_type(drawn))
    is_counted = plain.get("hardware") or plain.get("count_work")
    if is_counted and has_several and _type(charged) == "forward_ad" and not charged.get("chunk"):
        return {"forward_mode": "legacy"} | plain
    return plain


def with_stored_surrogate(plain: dict[str, Any]) -> dict[str, Any]:
    """Return a stored condition whose surrogate computes as many values as it did."""
    task = plain.get("task")
    if isinstance(task, dict) and _type(task) == "surrogate" and task.get("parameters", 0) > 1024:
        return plain | {"task": {"computes": "legacy"} | task}
    return plain


def with_stored_tf32(plain: dict[str, Any], device: str) -> dict[str, Any]:
    """Return a stored condition with the precision that its GPU had. device: of its world."""
    has_no_convolution = _type(plain.get("task")) in WITHOUT_MODULE or "method" not in plain
    if device in ("cpu", "mps") or has_no_convolution:  # the first release had no `method`
        return plain
    return {"tf32": "legacy"} | plain


def with_stored_departures(plain: dict[str, Any], has_starved: bool) -> dict[str, Any]:
    """Return a stored condition whose rounds wait for trainers that are gone, if they did.

    Such a run may also have ended otherwise, while it waited for a further trainer to leave.
    """
    leaving = len(_part(_part(plain, "population"), "leaves"))
    are_too_few = leaving and plain.get("trainers", 0) - leaving < plain.get("goal", 0)
    may_have_waited = has_starved or (are_too_few and not plain.get("deadline_s"))
    if plain.get("loop") == "sync" and may_have_waited:
        return {"departures": "legacy"} | plain
    return plain


def with_stored_guard(plain: dict[str, Any], verdict: str, reason: str) -> dict[str, Any]:
    """Return a stored condition with the guard that has ended its run.

    It may have been resumed, and ended by today's guard, whose reason counts the evaluations.
    That guard never acts sooner, so other runs have gone as they would today. The exception is a
    stall that an evaluation in progress turned into convergence, which no verdict shows.
    """
    stop = _part(plain, "stop")
    stall = _part(stop, "stall")
    if verdict == "STALLED" and stall.get("window_s") == 7200 and "evaluations" not in reason:
        return plain | {"stop": stop | {"stall": {GUARD_SWITCH: "legacy"} | stall}}
    return plain


def _has_default_head(method: Any) -> bool:
    """Whether it is FedRep, or a subclass, without a `head`."""
    return isinstance(method, dict) and "head_epochs" in method and not method.get("head")


def _part(plain: Any, name: str) -> dict[str, Any]:
    value = plain.get(name) if isinstance(plain, dict) else None
    return value if isinstance(value, dict) else {}


def _type(policy: Any) -> str:
    return str(policy.get("type") if isinstance(policy, dict) else policy)


def _is_external(name: str) -> bool:
    return ":" in name
