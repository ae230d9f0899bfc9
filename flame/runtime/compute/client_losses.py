"""Evaluates the losses that selectors ask for (`Ask`), and Oort's utility."""

from collections.abc import Callable
from math import isfinite, sqrt

import numpy as np

from flame.config.condition import Condition
from flame.core.computations import Ask, Asked, ClientLoss
from flame.core.rng import derive
from flame.methods.local_sgd import LocalSgd
from flame.methods.method import Answer
from flame.policies.utility_readers import possible_readers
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


# ---- Oort's statistical utility, as the code of Oort, FedScale and REFL computes it.
#
#     U = min(samples, steps x batch size) x sqrt(mean of the first epoch's squared losses)
#
# A run whose selector and rate can't read U only records it. It counts all of a client's samples
# and all epochs, as its pins and stored runs do.


def counts_trained_samples(condition: Condition) -> bool:
    """Whether U counts only the samples that a client has trained on."""
    return bool(possible_readers(condition.phases.values()))


def utility_of(samples: int, losses: Vector) -> float:
    """Return U for so many samples with these losses (n,)."""
    wide = losses.astype(np.float64)
    return samples * sqrt(mean(wide * wide))


def trained_utility(answer: Answer, method: LocalSgd, allowed_steps: int) -> float:
    """Return U of local training."""
    samples = answer.samples or len(answer.losses)
    # A user's loop may report one loss for a step or a whole job, which tells no number of samples.
    has_each_loss = len(answer.losses) > answer.steps
    trained = len(answer.losses) if has_each_loss else allowed_steps * method.batch_size
    return utility_of(min(samples, trained), answer.losses[: method._per_epoch(samples)])
