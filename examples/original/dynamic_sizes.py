"""The original FluxTune's rules for a dynamic K and a dynamic C, as plug-ins for `sizes`."""

from statistics import fmean

from pydantic import PositiveInt

import flame
from flame.errors import ConfigError
from flame.policies.sizes import Sizes


class LateBins(flame.Policy):
    """K rises if a bin is far from the variance gate late in its cycles, and falls if it is well
    under it. The original calls this `adaptive_k_var_tracking`.

    target: the cycles that a bin should take.
    window: the last variances of the bin that show whether it is falling.
    """

    target: PositiveInt = 15
    step: PositiveInt = 2
    window: PositiveInt = 6
    goal_min: PositiveInt = 5
    goal_max: PositiveInt = 15

    def sample(self, view, state):
        if view.threshold is None:
            raise ConfigError("`LateBins` needs the variance gate", "add `variance` to `commit`")
        goal, ratios = state or (view.start.goal, ())
        if view.variance is not None:
            earlier = () if view.committed else ratios
            ratios = (*earlier, view.variance / view.threshold)[-self.window :]
            goal += self.step * self.steps_up(ratios, (view.iteration + 1) / self.target)
            goal = max(self.goal_min, min(goal, self.goal_max))
        return Sizes(goal, view.start.concurrency), (goal, ratios)

    def steps_up(self, ratios, used):
        """ratios: variances over the threshold. used: the bin's share of `target` cycles."""
        ratio, half = ratios[-1], len(ratios) // 2
        if used >= 0.75:
            return 2 if ratio > 1 else -1 if ratio < 0.4 else 0
        if used >= 0.33:
            is_falling = len(ratios) >= 4 and fmean(ratios[half:]) < fmean(ratios[:half])
            return 1 if ratio > 1.5 and not is_falling else -1 if ratio < 0.5 else 0
        return 0

    def possible(self, start, clients):
        return [Sizes(goal, start.concurrency) for goal in range(self.goal_min, self.goal_max + 1)]

    def misfit(self, start, clients):
        if self.goal_min <= start.goal <= self.goal_max <= start.concurrency:
            return None
        return "K may leave its bounds; keep `goal_min` <= K <= `goal_max` <= `concurrency`"


class ByOnline(flame.Policy):
    """C rises while many more clients are online than may work, and drops to their number if they
    are too few. The original calls this `eligible_ends_based`.

    window: the last cycles over which the online clients are averaged.
    """

    step: PositiveInt = 5
    window: PositiveInt = 5

    def sample(self, view, state):
        if state is None:
            return view.start, (view.start.concurrency, ())
        slots, online = state
        online = (*online, view.eligible + view.working)[-self.window :]
        if len(online) == self.window:
            if fmean(online) > 1.5 * slots:
                slots += self.step
            elif fmean(online) < 0.8 * slots:
                slots = int(fmean(online))
        slots = max(view.start.goal, min(slots, view.trainers))
        return Sizes(view.start.goal, slots), (slots, online)

    def possible(self, start, clients):
        return [Sizes(start.goal, slots) for slots in range(start.goal, clients + 1)]

    def misfit(self, start, clients):
        return None
