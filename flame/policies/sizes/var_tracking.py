"""A K that adapts to the number of uploads that bins need.

The name and the numbers are those of the original FluxTune's `adaptive_k_var_tracking`: a target of
15 iterations per bin, steps of 2, a window of 6, K in 5..15, bounds for C. The rule is another. The
original's (`selector/dynamic_kc_policy.py`) compares V with its threshold as a bin goes on.

V of independent uploads falls as 1/n, whatever K is. So a bin needs a certain number of *uploads*,
and takes that number over K cycles. Comparing bins by uploads means that a change of K doesn't
invalidate the history:

    needed    mean number of uploads of the last `window` committed bins, or, if larger, the same
              with the open bin as the newest, which has that many already and needs more
    raise     needed > target K: a bin takes more than `target` cycles. K + step, at most goal_max
    lower     needed <= target (K - step): the smaller K is enough. K - step, at least goal_min;
              only after the first commit
    C         K x (the condition's C / its K), rounded; within its bounds, and at least K

K changes by at most one step when a cycle opens, also within a bin that takes long. If the need is
constant, K settles at the smallest K that meets the target, or one step above, and doesn't
oscillate. An open bin can raise K, but not lower it.

Example: target 2, step 2, window 2, K in 2..8, starting with K = 4 and C = 6.

    close  bin's uploads  bins committed   needed                    next K, C
    1      4, kept        -                4 <= 2 x 4, none is done  4, 6
    2      8, kept        -                8                         4, 6
    3      12, kept       -                12 > 8                    6, 9
    4      18, commits    18               18 > 12                   8, 12
    5      8, commits     18, 8            13 <= 16, but > 2 x 6     8, 12
    6      8, commits     8, 8             8 <= 12                   6, 9
    7      6, kept        8, 8             max(8, 7) <= 2 x 4        4, 6
    8      10, commits    8, 10            9 > 8                     6, 9

With `agg_goal` every bin takes one cycle, so K only falls; the pre-flight check reports this.
"""

from collections.abc import Sequence
from statistics import fmean
from typing import Literal, NamedTuple

from pydantic import PositiveInt

from flame.policies.policy import Policy
from flame.policies.sizes.view import Sizes, SizesView


class TrackingState(NamedTuple):
    """The current K, and the number of uploads of the last committed bins, oldest first."""

    goal: int
    bins: tuple[int, ...] = ()


class VarTracking(Policy):
    """target: cycles that a bin should take.
    step: by how much K changes at a time.
    window: the last committed bins whose uploads are averaged.
    goal_min: the smallest K.
    goal_max: the largest K.
    concurrency_min: the smallest C; None for 1.
    concurrency_max: the largest C; None for N, or for the condition's C if that is larger.
    """

    type: Literal["var_tracking"] = "var_tracking"
    target: PositiveInt = 15
    step: PositiveInt = 2
    window: PositiveInt = 6
    goal_min: PositiveInt = 5
    goal_max: PositiveInt = 15
    concurrency_min: PositiveInt | None = None
    concurrency_max: PositiveInt | None = None

    def sample(self, view: SizesView, state: TrackingState | None) -> tuple[Sizes, TrackingState]:
        goal, bins = state or TrackingState(view.start.goal)
        if view.committed:
            bins = (*bins, view.pooled)[-self.window :]
        goal = self._next_goal(goal, bins, 0 if view.committed else view.pooled)
        return self._sizes(goal, view.start, view.trainers), TrackingState(goal, bins)

    def _next_goal(self, goal: int, bins: tuple[int, ...], pooled: int) -> int:
        """Return the next K. pooled: number of uploads of the open bin."""
        needed = max(fmean(bins) if bins else 0.0, fmean((*bins, pooled)[-self.window :]))
        lower = max(goal - self.step, self.goal_min)
        if needed > self.target * goal:
            return min(goal + self.step, self.goal_max)
        return lower if bins and needed <= self.target * lower else goal

    def _sizes(self, goal: int, start: Sizes, clients: int) -> Sizes:
        proportional = (2 * goal * start.concurrency + start.goal) // (2 * start.goal)
        low, high = self._bounds(start, clients)
        return Sizes(goal, max(goal, min(max(proportional, low), high)))

    def _bounds(self, start: Sizes, clients: int) -> tuple[int, int]:
        """Return the bounds of C."""
        return self.concurrency_min or 1, self.concurrency_max or max(clients, start.concurrency)

    def possible(self, start: Sizes, clients: int) -> Sequence[Sizes]:
        return [
            self._sizes(goal, start, clients) for goal in range(self.goal_min, self.goal_max + 1)
        ]

    def misfit(self, start: Sizes, clients: int) -> str | None:
        k, c = start
        low, high = self._bounds(start, clients)
        if not self.goal_min <= k <= self.goal_max:
            given = f"`sizes.goal_min` = {self.goal_min} .. `sizes.goal_max` = {self.goal_max}"
            return (
                f"`buffer_size` K = {k} is outside {given}; choose a `buffer_size` within these"
                " bounds, or other bounds"
            )
        if self.goal_max > clients:
            return (
                f"`sizes.goal_max` = {self.goal_max} is over `clients` N = {clients}: such a"
                f" cycle could never close; lower it (`goal_max: {clients}`) or raise N"
                f" (`clients: {self.goal_max}`)"
            )
        if self.concurrency_max and high > clients:
            return (
                f"`sizes.concurrency_max` = {high} is over `clients` N = {clients}: slots would"
                f" stay empty; lower it (`concurrency_max: {clients}`) or raise N (`clients:"
                f" {high}`)"
            )
        if high < self.goal_max:
            return (
                f"`sizes.concurrency_max` = {high} is under `sizes.goal_max` = {self.goal_max}: K"
                f" could never get there; lower `goal_max` to {high}, or raise `concurrency_max` to"
                f" {self.goal_max}"
            )
        if not low <= c <= high:
            return (
                f"`concurrency` C = {c} is outside {low} .. {high}, the bounds of C in `sizes`;"
                " choose a `concurrency` within, or other bounds (`sizes.concurrency_min`,"
                " `sizes.concurrency_max`)"
            )
        return None
