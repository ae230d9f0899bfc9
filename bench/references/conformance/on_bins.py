"""FwdLLM, FluxTune and their relatives as one plain loop in float64.

It takes the random directions and the coin from flame's generators. Slopes, the choice among
directions, weights, the decision to commit and the server's step are its own.
"""

from collections.abc import Callable
from dataclasses import dataclass
from math import inf, sqrt

import numpy as np

from bench.references.conformance.plain import felix_weight
from bench.references.conformance.work import (
    FIRST,
    TENSORS,
    Cycles,
    Update,
    Weights,
    gradient_of,
    loss_of,
)
from flame.core.rng import derive
from flame.methods.forward_gradient.perturb.random_directions import directions

BIN, PROBES, STEP = 4, 10, 0.01
Upload = tuple[Weights, float]
"""The estimated gradient, and the loss that the client has seen."""
Estimate = Callable[[Weights, Update, Weights | None], Upload]
"""Returns an upload, given the weights and the sum of the uploads that led to them."""


def _measure(w: Weights, client: int, drawn: Weights, exact: bool) -> tuple[Weights, float]:
    """Return the slope along each direction, and the mean of the computed losses."""
    if exact:
        return drawn @ gradient_of(w, client), loss_of(w, client).item()
    ahead = np.array([loss_of(w + STEP * v, client).item() for v in drawn])
    behind = np.array([loss_of(w - STEP * v, client).item() for v in drawn])
    return (ahead - behind) / (2 * STEP), float(np.mean([ahead, behind]))


def backprop(w: Weights, update: Update, last: Weights | None) -> Upload:
    """Return the true gradient."""
    return gradient_of(w, update.client), loss_of(w, update.client).item()


def mean_of(probes: int, exact: bool = True) -> Estimate:
    """Average slope times direction."""

    def estimate(w: Weights, update: Update, last: Weights | None) -> Upload:
        drawn = directions(update.seed, probes, len(w), "gaussian")
        slopes, loss = _measure(w, update.client, drawn, exact)
        return slopes @ drawn / probes, loss

    return estimate


def best_of(coin: bool, exact: bool) -> Estimate:
    """Take the steepest direction, or by a coin the second."""

    def estimate(w: Weights, update: Update, last: Weights | None) -> Upload:
        drawn = directions(update.seed, PROBES, len(w), "gaussian")
        slopes, loss = _measure(w, update.client, drawn, exact)
        chosen = np.argsort(-abs(slopes))[derive(update.seed, "coin") % 2 if coin else 0]
        return slopes[chosen] * drawn[chosen], loss

    return estimate


def guided(w: Weights, update: Update, last: Weights | None) -> Upload:
    """In odd bins, take for each tensor the candidate that is closest to the last gradient."""
    candidates = directions(update.seed, PROBES, len(w), "gaussian")
    direction = candidates[0].copy()
    if last is not None and update.bin % 2:
        for tensor in np.unique(TENSORS):
            parts = candidates[:, tensor == TENSORS]
            cosines = parts @ last[tensor == TENSORS] / np.linalg.norm(parts, axis=1)
            direction[tensor == TENSORS] = parts[cosines.argmax()]
    [slope], loss = _measure(w, update.client, direction[None], exact=False)
    return slope * direction, loss


def halves(w: Weights, update: Update, last: Weights | None) -> Upload:
    """Probe one half of the tensors, and count it twice."""
    own = update.seed % 2 == TENSORS // 3
    drawn = np.zeros((PROBES, len(w)))
    drawn[:, own] = directions(update.seed, PROBES, own.sum(), "gaussian")
    slopes, loss = _measure(w, update.client, drawn, exact=True)
    return 2 * slopes @ drawn / PROBES, loss


@dataclass(frozen=True)
class Loop:
    """An algorithm that pools uploads until a rule commits them; by default after each cycle.

    threshold, plateau, cap, pool: commit at this variance, when it stops falling, after so many
        cycles, or with so many uploads.
    rate: the weight of an upload: `one`, `fedbuff` or `felix`; `aligned` reduces it for an upload
        that points against the earlier ones of its cycle.
    lr, rho: the step is lr G, or has the length rho |w|, which `decays` with a limit, or shrinks
        by a `factor` in each commit.
    """

    estimate: Estimate
    threshold: float = -inf
    plateau: bool = False
    cap: int = 1
    pool: float = inf
    rate: str = "one"
    aligned: bool = False
    lr: float = 0.01
    rho: float | None = None
    decays: bool = False
    factor: float = 1.0

    def __call__(self, cycles: Cycles) -> Weights:
        """Return the final weights."""
        models, sums = [FIRST], [None]
        uploads, weighted, variances = [], [], []
        for cycle in cycles:
            running = np.zeros_like(FIRST)
            for update in cycle:
                upload, loss = self.estimate(models[update.version], update, sums[update.version])
                weight = self._weigh(len(models) - 1 - update.version, BIN * loss, upload, running)
                running += weight * upload
                uploads.append(upload)
                weighted.append(weight * upload)
            half = len(uploads) // 2
            apart = np.mean(uploads[:half], 0) - np.mean(uploads[half:], 0)
            variances.append(apart @ apart / (2 * len(apart)))
            if self._commits(variances, len(uploads)):
                models.append(self._step(models[-1], weighted, len(models) - 1))
                sums.append(np.sum(uploads, 0))
                uploads, weighted, variances = [], [], []
        return models[-1]

    def _weigh(self, age: int, utility: float, upload: Weights, running: Weights) -> float:
        weights = {"one": 1.0, "fedbuff": 1 / sqrt(1 + age), "felix": felix_weight(age, utility)}
        if not (self.aligned and running.any()):
            return weights[self.rate]
        cosine = upload @ running / np.linalg.norm(upload) / np.linalg.norm(running)
        return weights[self.rate] * min(1.0, 1 + cosine)

    def _commits(self, variances: list[float], uploads: int) -> bool:
        is_flat = self.plateau and len(variances) > 3 and variances[-1] > 0.85 * variances[-4]
        is_full = len(variances) >= self.cap or uploads >= self.pool
        return variances[-1] <= self.threshold or is_flat or is_full

    def _step(self, w: Weights, weighted: list[Weights], commits: int) -> Weights:
        mean = np.mean(weighted, 0)
        if self.rho is None:
            return w - self.lr * mean
        share = self.rho * self.factor**commits
        if self.decays:
            share = min(share / (1 + commits / 300), 0.4 * sqrt(len(weighted) * PROBES / len(w)))
        return w - share * max(np.linalg.norm(w), 1.0) * mean / np.linalg.norm(mean)
