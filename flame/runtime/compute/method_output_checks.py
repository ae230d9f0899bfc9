"""Checks what the `work` of a user's method returns, and how many steps it took."""

from dataclasses import replace
from typing import Any

from flame.config.condition import Condition
from flame.core.computations import Work
from flame.core.tensor import ITEM_BYTES
from flame.core.time import in_seconds
from flame.core.work_plan import Plan
from flame.errors import ConfigError
from flame.methods.algorithm import Algorithm
from flame.methods.compression import WHOLE
from flame.methods.local_sgd import LocalSgd
from flame.methods.method import Answer, Method
from flame.methods.uploads import Uploads
from flame.policies.plugins import is_external
from flame.policies.policy import name_of
from flame.tasks.task import Facts

REMEDY = "return a `flame.Answer` with the arrays that `upload` lists"


def check_specs(uploads: Uploads) -> None:
    """Raise ConfigError if the method lists an array that can't travel."""
    for array, spec in uploads.specs.items():
        if spec.dtype not in ITEM_BYTES:
            raise ConfigError(
                f"`upload` of `method: {name_of(uploads.method)}` lists `{array}` as {spec.dtype}",
                f"use one of {', '.join(sorted(ITEM_BYTES))}",
            )


def makes_new_delta(method: Method) -> bool:
    """Whether flame itself computes its `delta`. A user's method or task may use an array again."""
    is_built_in = isinstance(method, LocalSgd) and not is_external(method)
    return is_built_in or type(method).work is Algorithm.work


def check_form(answer: Any, method: Method) -> None:
    """Raise ConfigError unless this is an `Answer` whose counts are integers."""
    who = f"`work` of `method: {name_of(method)}`"
    if not isinstance(answer, Answer):
        raise ConfigError(f"{who} returns `{type(answer).__name__}`", REMEDY)
    for name in ("samples", "passes", "steps", "probes"):
        if not isinstance(value := getattr(answer, name), int | None):
            raise ConfigError(f"{who} returns `{name}={value!r}`", "return an `int`")


def check_arrays(answer: Answer, uploads: Uploads) -> None:
    """Raise ConfigError unless the answer has the arrays that the method lists."""
    whole, who = replace(uploads, up=WHOLE), f"`work` of `method: {name_of(uploads.method)}`"
    if answer.sent.keys() != whole.specs.keys():
        sent, listed = sorted(answer.sent), sorted(whole.specs)
        raise ConfigError(f"{who} sends {sent} instead of {listed}", REMEDY)
    if (fault := whole.misfit(answer.sent)) is not None:
        raise ConfigError(f"{who} {fault}", REMEDY)


def check_public_is_charged(condition: Condition, facts: Facts, work: Work) -> None:
    """For a job that has read public samples. The run itself counts new messages of a `send`."""
    from flame.methods.algorithm.lost_writes import current_trial  # imports torch

    has_own_send = getattr(type(condition.method), "send", Algorithm.send) is not Algorithm.send
    is_counted = facts.work and (
        has_own_send or facts.work.is_by_round or any(each.undeclared for each in facts.work.loops)
    )
    if not (is_counted or current_trial()):
        raise ConfigError(
            f"`fit` reads public samples in round {work.version + 1}, but not in the jobs that were"
            " counted before the run, so these passes would take no time",
            "let `send` put a flag into the messages of such rounds"
            + ("" if condition.counts_work else ", and set `count_work: true`"),
        )


def timed_steps(
    method: Method, taken: int, samples: int, unit_s: float, plan: Plan | None
) -> float | None:
    """Return how many steps the modelled time stands for, if `taken` contradicts that; else None.

    A step may be declared dearer or cheaper than the usual one. So any count between the planned
    steps and the time in usual steps agrees with the declaration.
    """
    if not isinstance(method, LocalSgd):
        return None
    planned, timed = method.count_steps(samples, unit_s), method.units(samples, unit_s)
    if plan is not None:
        planned = plan.steps or planned
        timed = in_seconds(plan.duration_ns) / unit_s if unit_s else planned
    slack = 0.01 * timed  # durations are whole nanoseconds
    agrees = min(planned, timed) - slack <= taken <= max(planned, timed) + slack
    return None if agrees else timed
