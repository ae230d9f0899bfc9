"""Holds the passes that `delays.per_pass` charges against the counted ones."""

from collections.abc import Iterator

from flame.config.condition import Condition
from flame.hardware.counts import Counts
from flame.methods import Algorithm, LocalSgd
from flame.methods.cost import Cost
from flame.store.files.caveats import mistimed_by
from flame.system.warning import Doubt

TOLERATED = 1.25
"""The factor by which charged and counted FLOPs may differ."""


def wrong_price_of_backward(condition: Condition, gradient: Counts) -> Iterator[str]:
    """gradient: one forward and one backward pass."""
    per_pass, forward = condition.delays.per_pass, gradient.flops - gradient.backward_flops
    assert per_pass is not None
    if not forward:
        return
    backward = gradient.backward_flops / forward
    if _differ(1 + backward, 1 + per_pass.backward):
        yield (
            f"`delays.per_pass` charges {per_pass.backward:g} forward passes for a backward pass,"
            f" but this model's has the FLOPs of {backward:.2g}; set `delays.per_pass.backward:"
            f" {max(backward, 0.01):.2g}`, or use `hardware`"
        )


def wrong_passes(
    condition: Condition, gradient: Counts, step: Counts, size: int, declared_work: float
) -> Iterator[str | Doubt]:
    """step: of a user's method, for a message with `declared_work`.

    size: of the batch that `gradient` and `step` were counted on.
    """
    method = condition.method
    forward_flops = gradient.flops - gradient.backward_flops
    declared = method.unit_cost(size)
    if declared is None or declared.jvp or not forward_flops:
        return
    if isinstance(method, LocalSgd):
        scale = method.steps_per_step * declared_work
    else:
        scale = method.units(size, 1.0)
    forward = (step.flops - step.backward_flops) / forward_flops / scale
    backward = step.backward_flops / (gradient.backward_flops or 1) / scale
    charged = declared.forward * forward_flops + declared.backward * gradient.backward_flops
    if step.flops and _differ(step.flops / scale, charged):
        what = (
            f"a step of `method: {method.type}` has the FLOPs of {forward:.2g} forward and"
            f" {backward:.2g} backward passes, but `delays.per_pass` charges"
            f" {declared.forward:g} and {declared.backward:g}"
        )
        remedy = f"{_remedy(condition, Cost(size, forward, backward))}, or use `hardware`"
        yield mistimed_by(step.flops / scale, charged, what, remedy)


def _remedy(condition: Condition, counted: Cost) -> str:
    if isinstance(condition.method, Algorithm):
        forward = f"`forward_passes = {counted.forward:.2g}`"
        return f"declare {forward} and `backward_passes = {counted.backward:.2g}` in its class"
    return "return these passes from its `unit_cost`"


def _differ(one: float, other: float) -> bool:
    return max(one, other) > TOLERATED * min(one, other)
