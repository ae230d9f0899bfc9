"""Measures the forward-mode pass of a condition for several numbers of probes, in one pass or one
by one.

Times are process time, medians over bins, after a warm-up.
"""

from collections.abc import Callable, Iterator, Sequence
from statistics import median

from flame.config.condition import Condition
from flame.config.sections import Payloads
from flame.core.computations import Work
from flame.core.rng import derive
from flame.methods import ForwardGradient
from flame.methods.bins import OnBins
from flame.methods.forward_gradient.estimators import ForwardAd
from flame.methods.forward_gradient.perturb import MeanOf
from flame.runtime.compute.learner_setup import open_learner
from flame.system.cpu_clocks import process_time

Row = tuple[int, str, float, float]
"""Number of probes, how they are computed, ms per step, ms per probe."""


def steps(condition: Condition, probes: Sequence[int], bins: int) -> Iterator[Row]:
    """Yield a row for each number of probes, in one pass and one by one."""
    for count in probes:
        for way, chunk in (("one pass", None), ("one by one", 1)):
            if count > 1 or chunk is None:
                ms = 1000 * _step_s(condition, count, chunk, bins)
                yield count, way, ms, ms / count


def _step_s(condition: Condition, probes: int, chunk: int | None, bins: int) -> float:
    bins_of = (
        condition.method.model_dump(include={"batch_size", "max_bins"})
        if isinstance(condition.method, OnBins)
        else {}
    )
    method = ForwardGradient(
        estimator=ForwardAd(chunk=chunk), perturb=MeanOf(probes=probes), **bins_of
    )
    learner = open_learner(condition.model_copy(update={"method": method, "payload": Payloads()}))
    node = condition.nodes[0]
    held = min(bins, learner.facts.bins)

    def step(number: int) -> None:
        learner.run(Work(node, 0, number, derive(1, number), dict(learner.facts.init)))

    return median(time_steps(step, held))


def time_steps(step: Callable[[int], object], bins: int) -> list[float]:
    """Return the process seconds of step(bin) for each bin, after a warm-up."""
    for number in range(bins):
        step(number)
    spent = []
    for number in range(bins):
        start = process_time()
        step(number)
        spent.append(process_time() - start)
    return spent
