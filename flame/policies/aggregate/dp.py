"""Central differential privacy at the level of clients: DP-FedAvg (McMahan et al., ICLR 2018).

    G = (sum of D_i min(1, C / ||D_i||) + noise) / K        noise ~ N(0, (z C)^2) per coordinate

K is the expected number of uploads, not the actual one.

`flame.roles.accountant` counts the privacy that a run spends, and chooses the seed of the noise.

The gain from `select: poisson` is lost for a round in which the server had to select a substitute.
It is lost for all rounds with `deadline_s`, `dropouts`, `availability.abandon_s` or
`population.leaves`. It assumes that an observer doesn't learn who took part, or how many. The times
of rounds can tell that, and so can an algorithm's own `send` or `combine`.

If a draw selects nobody, the model gets only noise in that round, as Opacus assumes. A second draw
gives the round its clients and costs, but their updates have the weight 0, and they keep no state
of it. The run's last line counts such rounds. With a setting that loses the gain for all rounds,
the second draw counts as any other.

Epsilon includes what was spent on a private model that flame has saved, if a run starts from it.
A `start_from` file without a record of its privacy counts as public, unless it lies in the folder
of a private run. Forks spend privacy of their own, and so do the commits that a resumed run in
arrival order repeats. With a secret, hosts that round differently get different noise.
"""

import logging
import warnings
from functools import cache, lru_cache
from importlib.util import find_spec
from math import inf, isfinite
from typing import Annotated, Any, Literal

import numpy as np
from numpy.typing import NDArray
from pydantic import Field, NonNegativeFloat, PositiveFloat

from flame.core.rng import derive
from flame.policies.aggregate.view import AggregateRule, AggregateView
from flame.policies.traits import DpSafe, Trait, declares
from flame.vectors import Vector, clip_norm

HIGH_ORDERS = (80, 100, 128, 160, 200, 256, 320, 400, 512, 640, 800, 1024)
ORDERS = (*(1 + tenth / 10 for tenth in range(1, 100)), *range(12, 64), *HIGH_ORDERS)
"""Orders of the Renyi divergence to search for the best bound. Opacus's own end at 63, and can't
show an epsilon below 0.1. Model files have a value for each, so add new ones only at the end.
"""
Divergence = NDArray[np.float64]
"""A Renyi divergence for each of `ORDERS`."""


@declares(Trait.DP_SAFE)
class DpMean(AggregateRule):
    """Clip, sum and add noise. Shares are ignored; staleness rates apply after clipping.

    norm: C, the maximum norm of an upload.
    delta: the delta for which epsilon is stated; less than 1 / N.
    secret_file: a file of random bytes, from which only the server derives noise and cohorts.
        Without one they follow from the run's seed, and anyone with that can subtract the noise.
    noise_multiplier: z, the standard deviation of the noise on the sum, as a multiple of `norm`.
    """

    type: Literal["dp"] = "dp"
    norm: DpSafe[PositiveFloat] = 1.0
    noise_multiplier: DpSafe[NonNegativeFloat] = 1.0
    delta: DpSafe[Annotated[float, Field(gt=0, lt=1)]] = 1e-5
    secret_file: DpSafe[str | None] = None

    def combine(self, view: AggregateView) -> Vector:
        total = np.zeros(view.vectors[0].shape)
        for each, rate in zip(view.vectors, view.rates, strict=True):
            total += rate * clip_norm(each.astype(np.float64), self.norm)
        key = derive(view.seed, "dp", view.progress.model_version)
        noise = np.random.Generator(np.random.Philox(key=key)).standard_normal(total.shape)
        total += self.noise_multiplier * self.norm * noise
        return (total / view.expected).astype(view.vectors[0].dtype)

    def misfit(self, uploads: int) -> str | None:
        """Check that `opacus`, an optional dependency, is installed."""
        if find_spec("opacus") is not None:
            return None
        return "`aggregate: dp` needs `opacus`, which isn't installed; run `pip install opacus`"

    def epsilon(self, rate: float, commits: int) -> float | None:
        """Return the privacy spent after so many commits, by Renyi differential privacy; None if
        unbounded.

        rate: q, the probability that a client takes part in a commit.
        """
        if not commits:
            return 0.0
        return self.epsilon_of(commits * renyi_divergence(rate, self.noise_multiplier))

    def epsilon_of(self, divergence: Divergence) -> float | None:
        """Return the epsilon that a divergence implies at `delta`; None if unbounded."""
        if not divergence.any():
            return 0.0
        rdp = _opacus_rdp()
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # warns if the best order is the first or the last
            spent, _ = rdp.get_privacy_spent(orders=ORDERS, rdp=divergence, delta=self.delta)
        return max(0.0, float(spent)) if isfinite(spent) else None  # a large delta gives less


@lru_cache
def renyi_divergence(rate: float, noise_multiplier: float) -> NDArray[np.float64]:
    """Return the divergence of one commit for each of `ORDERS`. Cached, since it takes long."""
    rdp = _opacus_rdp()
    if not noise_multiplier:
        return np.full(len(ORDERS), inf)
    found: NDArray[np.float64] = rdp.compute_rdp(
        q=rate, noise_multiplier=noise_multiplier, steps=1, orders=ORDERS
    )
    return found


@cache
def _opacus_rdp() -> Any:
    """Import opacus, whose call of `logging.basicConfig` would disable the user's later one."""
    root, placeholder = logging.getLogger(), logging.NullHandler()
    root.addHandler(placeholder)  # `basicConfig` leaves a logger with handlers alone
    try:
        from opacus.accountants.analysis import rdp
    finally:
        root.removeHandler(placeholder)
    return rdp
