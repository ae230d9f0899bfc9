"""The original FluxTune's stop on saturation.

m is the mean of the last `window` scores, or of all if there are fewer. m' is m at the last
evaluation that is at least `horizon` rounds old. The run ends if one of these holds at `patience`
evaluations in a row, all from round `warm_up` on:

    decay    best m - m > decay x |best m|,  and m <= m' (without an m', the first m)
    stall    m - m' <= stall x |m|           (never without an m')

The best m includes the warm-up. If lower is better, the scores are negated first.
"""

from typing import Literal, Self

import numpy as np
from numpy.typing import NDArray
from pydantic import NonNegativeFloat, NonNegativeInt, PositiveInt, model_validator

from flame.core.metric_direction import sign_of
from flame.errors import Misfit
from flame.policies.policy import Policy
from flame.policies.stop.view import StopView
from flame.policies.traits import DpSafe, Trait, declares


@declares(Trait.DP_SAFE)
class Saturation(Policy):
    """End the run when its smoothed score has fallen from its best, or has stopped rising.

    window: the last scores that are averaged.
    warm_up: the first round whose evaluation counts for `patience`.
    patience: the evaluations in a row at which decay, or stall, must hold.
    horizon: the rounds over which the mean's gain is measured.
    decay: the share of its best value by which the mean may fall; None for no limit.
    stall: the share of itself that the mean must gain over `horizon`; None for no such demand.
    """

    type: Literal["saturation"] = "saturation"
    window: DpSafe[PositiveInt] = 11
    warm_up: DpSafe[NonNegativeInt] = 450
    patience: DpSafe[PositiveInt] = 20
    horizon: DpSafe[PositiveInt] = 150
    decay: DpSafe[NonNegativeFloat | None] = 0.005
    stall: DpSafe[NonNegativeFloat | None] = None

    @model_validator(mode="after")
    def _can_end(self) -> Self:
        if self.decay is None and self.stall is None:
            raise Misfit("without `decay` and `stall` it never ends a run", "give one of them")
        return self

    @np.errstate(invalid="ignore")  # the differences of infinite scores
    def reason(self, view: StopView) -> str | None:
        evaluations, last = view.evaluations, slice(-self.patience, None)
        if len(evaluations) < self.patience or evaluations[last][0].round < self.warm_up:
            return None
        rounds = np.array([each.round for each in evaluations])
        scores = sign_of(view.lower_is_better) * np.array([each.score for each in evaluations])
        means = _trailing_means(scores, self.window)
        old_enough = np.searchsorted(rounds, rounds[last] - self.horizon, side="right")
        mean, best = means[last], np.fmax.accumulate(means)[last]
        gain = mean - means[np.maximum(old_enough - 1, 0)]
        if self.stall is not None and all((old_enough > 0) & (gain <= self.stall * abs(mean))):
            share = f"{100 * self.stall:g} %"
            return f"the mean score has gained at most {share} in {self.horizon} rounds"
        if self.decay is not None and all((best - mean > self.decay * abs(best)) & (gain <= 0)):
            return f"the mean score stays over {100 * self.decay:g} % worse than its best"
        return None


def _trailing_means(scores: NDArray[np.float64], window: int) -> NDArray[np.float64]:
    """Equal scores must give equal means, which differences of running sums wouldn't."""
    sums = scores.copy()
    for age in range(1, min(window, len(scores))):
        sums[age:] += scores[:-age]
    return sums / np.minimum(np.arange(1, len(scores) + 1), window)
