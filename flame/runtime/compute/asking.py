"""Evaluates the losses that selectors ask for (`flame.core.compute.Ask`)."""

from collections.abc import Callable
from math import isfinite

import numpy as np

from flame.core.compute import Ask, Asked, ClientLoss
from flame.core.rng import derive
from flame.runtime.compute.utility import utility_of
from flame.tasks.task import OpenTask, Rows
from flame.vectors import Vector, mean

BATCH = 256
"""Number of samples per evaluation."""

Counted = Callable[[str, int], int]
"""Returns how many samples count for the utility of a client that has so many."""


def client_losses(task: OpenTask, ask: Ask, theta: Vector, counted: Counted) -> Asked:
    """Return the loss of each client at theta (p,); 0 if it isn't finite, as in the roster."""
    return Asked([_client_loss(task, ask, node, theta, counted) for node in ask.nodes])


def _client_loss(
    task: OpenTask, ask: Ask, node: str, theta: Vector, counted: Counted
) -> ClientLoss:
    rows = task.rows(node)
    asked = _sample(rows, ask, node)
    batches = [asked[start : start + BATCH] for start in range(0, len(asked), BATCH)]
    losses = np.concatenate([task.objective(batch).losses(theta) for batch in batches])
    wide = losses.astype(np.float64)
    loss, utility = mean(wide), utility_of(counted(node, len(rows)), wide)
    return ClientLoss(node, loss, utility) if isfinite(utility) else ClientLoss(node, 0.0, 0.0)


def _sample(rows: Rows, ask: Ask, node: str) -> Rows:
    if ask.rows is None or ask.rows >= len(rows):
        return rows
    generator = np.random.Generator(np.random.Philox(key=derive(ask.seed, "rows", node)))
    return generator.choice(rows, ask.rows, replace=False)
