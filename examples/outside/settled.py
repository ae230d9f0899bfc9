"""A fourth optimization for FluxTune: commit once more uploads hardly turn the pooled direction."""

import numpy as np

import flame


class Settled(flame.Policy):
    """cos: the cosine between the pool's sums at two closes in a row, from which it commits."""

    cos: float = 0.8

    def reason(self, view, state):
        total = np.sum(view.vectors, axis=0)
        direction = total / (np.linalg.norm(total) or 1)
        has_settled = view.iteration > 0 and direction @ state >= self.cos
        return ("settled" if has_settled else None), direction
