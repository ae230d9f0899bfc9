"""A fourth optimization for FluxTune: commit once more uploads hardly turn the pooled direction."""

import numpy as np

import flame
from parity.rung import INV, failed, passed, rung


class Settled(flame.Policy):
    """Commits once the pool's sum has stopped turning.

    cos: the cosine between the pool's sums at two closes in a row, from which it commits.
    enabled: if false, it leaves every decision to the other rules.
    """

    cos: float = 0.8
    enabled: bool = True

    def reason(self, view, state):
        if not self.enabled:
            return None, state
        total = np.sum(view.vectors, axis=0)
        direction = total / (np.linalg.norm(total) or 1)
        if view.iteration == 0:
            return None, direction
        cos = direction @ state
        flame.log(cos=cos, settled=cos >= self.cos)
        return ("settled" if cos >= self.cos else None), direction


@rung("Q1", "two_closes", stage=5, tier=INV, needs="agg_round.reason", shown=True)
def two_closes(pair, window):
    """The rule never commits at a bin's first close, where its state is of the previous bin."""
    early = sum(run.rounds.filter(reason="settled", iteration=0).height for run in pair.runs)
    return failed(f"{early} commits at a first close") if early else passed("no early commit")
