"""Sampling with replacement, which many proofs of convergence assume (Li et al., ICLR 2020).

A cohort is a multiset. A client that is drawn twice trains once, and the commit takes its update
twice (`flame.roles.cycle.as_drawn`). So a round may have fewer than `buffer_size` uploads, and the
`combine` of an algorithm gets that reply twice.

It needs synchronous rounds. If it draws by samples, all updates weigh the same by default, so that
sizes count once. If `random` draws by samples, no `method.shares` is exact. There `uniform` suits
few clients of many, and `samples` nearly all.
"""

from dataclasses import replace
from typing import Literal

import numpy as np

from flame.core.rng import derive
from flame.policies.select.random import Random
from flame.policies.select.view import CohortRule, SelectView
from flame.policies.traits import Trait, declares


@declares(Trait.IMPARTIAL)
class WithReplacement(CohortRule):
    """Draw `buffer_size` times among the free clients. One that is drawn twice trains once, and
    its update counts twice.

    by: all have the same chance (`uniform`), or one in proportion to their `samples`.
    """

    type: Literal["with_replacement"] = "with_replacement"
    by: Literal["uniform", "samples"] = "uniform"

    def cohort(self, view: SelectView) -> list[str]:
        numbers = [derive(view.seed, "select", view.ordinal, draw) for draw in range(view.goal)]
        if self.by == "uniform":
            return sorted(view.free[number % len(view.free)] for number in numbers)
        by_name = np.argsort(view.free_texts(), kind="stable")
        ends = np.cumsum(view.free_samples()[by_name], dtype=np.int64)
        drawn = np.searchsorted(ends, [number % int(ends[-1]) for number in numbers], "right")
        return sorted(view.free[place] for place in by_name[drawn])

    def expected(self, clients: int) -> float:
        """A selector doesn't know `buffer_size`. `Condition.expected_uploads` is the true one."""
        return 1.0

    def choose(self, view: SelectView, want: int, state: None) -> tuple[list[str], None]:
        """Select others for those that drop out. Each of them counts once."""
        return Random(by=self.by).choose(replace(view, _common=None), want, state)

    def scores(self, state: None) -> None: ...
