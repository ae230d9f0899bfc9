"""Algorithms with local training as plain loops in float64. They share no code with flame.

Each takes the updates of every round, and returns the final weights. The numbers are those of the
baselines in flame/baselines.yaml.
"""

from collections.abc import Callable
from math import exp, sqrt

import numpy as np
import torch

from bench.references.conformance.work import (
    BATCH,
    FIRST,
    HEAD,
    NORM,
    SIZES,
    Cycles,
    Weights,
    gradient_of,
    loss_of,
)

LR, EPOCHS = 0.1, 2
CLIENTS = len(SIZES)


def steps_of(client: int, epochs: int = EPOCHS) -> int:
    """Return the number of local steps."""
    return epochs * SIZES[client] // BATCH


def train(
    start: Weights,
    client: int,
    steps: int | None = None,
    *,
    mu: float = 0.0,
    anchor: Weights | None = None,
    shift: Weights | float = 0.0,
    moving: Weights | float = 1.0,
) -> Weights:
    """Take steps of SGD on loss + mu/2 |x - anchor|^2 + <shift, x>. The anchor is the start."""
    x, anchor = start, start if anchor is None else anchor
    for _ in range(steps or steps_of(client)):
        x = x - LR * moving * (gradient_of(x, client) + mu * (x - anchor) + shift)
    return x


def by_size(vectors: list[Weights], clients: list[int]) -> Weights:
    """Return the mean that weighs by samples."""
    return np.average(vectors, 0, [SIZES[client] for client in clients])


def rounds_of(cycles: Cycles) -> list[list[int]]:
    """Return the clients of each round, of which none may be late."""
    assert all(update.version == number for number, cycle in enumerate(cycles) for update in cycle)
    return [[update.client for update in cycle] for cycle in cycles]


def fedavg(cycles: Cycles) -> Weights:
    """Weigh by samples."""
    w = FIRST
    for clients in rounds_of(cycles):
        w = by_size([train(w, client) for client in clients], clients)
    return w


def uniform_fedavg(cycles: Cycles) -> Weights:
    """Weigh all clients equally."""
    w = FIRST
    for clients in rounds_of(cycles):
        w = np.mean([train(w, client) for client in clients], 0)
    return w


def fedadam(cycles: Cycles) -> Weights:
    """Algorithm 2 of Reddi et al., with weights by samples."""
    w, m, v = FIRST, 0.0 * FIRST, 1e-3**2
    for clients in rounds_of(cycles):
        change = by_size([train(w, client) - w for client in clients], clients)
        m, v = 0.9 * m + 0.1 * change, 0.99 * v + 0.01 * change**2
        w = w + 0.1 * m / (np.sqrt(v) + 1e-3)
    return w


def fedyogi(cycles: Cycles) -> Weights:
    """The same algorithm with Yogi's second moment."""
    w, m, v = FIRST, 0.0 * FIRST, 1e-3**2
    for clients in rounds_of(cycles):
        change = by_size([train(w, client) - w for client in clients], clients)
        m, v = 0.9 * m + 0.1 * change, v - 0.01 * change**2 * np.sign(v - change**2)
        w = w + 0.1 * m / (np.sqrt(v) + 1e-3)
    return w


def fedadagrad(cycles: Cycles) -> Weights:
    """The same algorithm with Adagrad's second moment, and without a first one."""
    w, v = FIRST, 1e-3**2
    for clients in rounds_of(cycles):
        change = by_size([train(w, client) - w for client in clients], clients)
        v = v + change**2
        w = w + 0.1 * change / (np.sqrt(v) + 1e-3)
    return w


def scaffold(cycles: Cycles, option: int = 2) -> Weights:
    """Control variates are gradients (option 1), or come from the steps that were taken (2)."""
    w, controls = FIRST, np.zeros((CLIENTS, len(FIRST)))
    for clients in rounds_of(cycles):
        mean, trained = controls.mean(0), []
        for client in clients:
            trained.append(train(w, client, shift=mean - controls[client]))
            if option == 1:
                controls[client] = gradient_of(w, client)
            else:
                controls[client] += (w - trained[-1]) / (steps_of(client) * LR) - mean
        w = np.mean(trained, 0)
    return w


def fednova(cycles: Cycles) -> Weights:
    """Average the change per step, and take the mean number of steps."""
    w = FIRST
    for clients in rounds_of(cycles):
        steps = by_size([np.float64(steps_of(client)) for client in clients], clients)
        per_step = [(train(w, client) - w) / steps_of(client) for client in clients]
        w = w + steps * by_size(per_step, clients)
    return w


def feddyn(cycles: Cycles) -> Weights:
    """Algorithm 1, written with each client's summed changes."""
    w, drifts, alpha = FIRST, np.zeros((CLIENTS, len(FIRST))), 0.1
    for clients in rounds_of(cycles):
        trained = [train(w, client, mu=alpha, shift=alpha * drifts[client]) for client in clients]
        drifts[clients] += np.array(trained) - w
        w = np.mean(trained, 0) + drifts.mean(0)
    return w


def centralized(cycles: Cycles) -> Weights:
    """Take one step a round on all samples of all clients."""
    w, clients = FIRST, [*range(CLIENTS)]
    for _ in cycles:
        w = w - LR * by_size([gradient_of(w, client) for client in clients], clients)
    return w


def local_models(cycles: Cycles) -> dict[int, Weights]:
    """Return the model of each client that has trained, without any averaging."""
    own: dict[int, Weights] = {}
    for clients in rounds_of(cycles):
        own |= {client: train(own.get(client, FIRST), client) for client in clients}
    return own


def ditto_models(cycles: Cycles) -> dict[int, Weights]:
    """Return the personal model of each client that has trained."""
    w, personal = FIRST, {}
    for clients in rounds_of(cycles):
        for client in clients:
            personal[client] = train(personal.get(client, FIRST), client, mu=1.0, anchor=w)
        w = by_size([train(w, client) for client in clients], clients)
    return personal


def _with_own(cycles: Cycles, own: Weights, local: Callable[[Weights, int], Weights]) -> Weights:
    w, kept = FIRST, [FIRST] * CLIENTS
    for clients in rounds_of(cycles):
        for client in clients:
            kept[client] = local(np.where(own, kept[client], w), client)
        w = np.where(own, w, np.mean([kept[client] for client in clients], 0))
    return w


def fedbn(cycles: Cycles) -> Weights:
    """Clients keep their normalisation layer."""
    return _with_own(cycles, NORM, train)


def fedrep(cycles: Cycles) -> Weights:
    """Clients train their own head for two epochs, and then the rest for one."""

    def local(start: Weights, client: int) -> Weights:
        with_head = train(start, client, steps_of(client, 2), moving=HEAD)
        return train(with_head, client, steps_of(client, 1), moving=~HEAD)

    return _with_own(cycles, HEAD, local)


def diloco(cycles: Cycles, steps: int) -> Weights:
    """torch's AdamW at each client, and its SGD with Nesterov momentum at the server."""
    shared = torch.tensor(FIRST)
    outer = torch.optim.SGD([shared], lr=0.7, momentum=0.9, nesterov=True)
    own = [shared.clone() for _ in SIZES]
    inner = [torch.optim.AdamW([x], lr=4e-4, weight_decay=0.1) for x in own]
    for clients in rounds_of(cycles):
        for client in clients:
            own[client].copy_(shared)
            for _ in range(steps):
                own[client].grad = torch.tensor(gradient_of(own[client].numpy(), client))
                inner[client].step()
        shared.grad = torch.stack([shared - own[client] for client in clients]).mean(0)
        outer.step()
    return shared.numpy()


def fedasync(cycles: Cycles) -> Weights:
    """Mix each model in, with the polynomial discount."""
    models = [FIRST]
    for version, (update,) in enumerate(cycles):
        alpha = 0.6 / sqrt(1 + version - update.version)
        trained = train(models[update.version], update.client, mu=0.005)
        models.append((1 - alpha) * models[-1] + alpha * trained)
    return models[-1]


def _buffered(cycles: Cycles, weigh: Callable[[int, float], float], sized: bool) -> Weights:
    """weigh: the weight of an update, given its age and Oort's utility."""
    models = [FIRST]
    for version, cycle in enumerate(cycles):
        changes, clients = [], [update.client for update in cycle]
        for update in cycle:
            x = start = models[update.version]
            squares = []
            for _ in range(steps_of(update.client)):
                squares.append(loss_of(x, update.client).item() ** 2)
                x = train(x, update.client, 1)
            utility = SIZES[update.client] * sqrt(np.mean(squares[: steps_of(update.client, 1)]))
            changes.append(weigh(version - update.version, utility) * (x - start))
        models.append(models[-1] + (by_size(changes, clients) if sized else np.mean(changes, 0)))
    return models[-1]


def felix_weight(age: int, utility: float) -> float:
    """Return Felix's mix of age and utility."""
    return min(1.0, 0.4 * (1 + age) ** -0.25 + 0.6 * (1.5 - (1 + utility) ** -0.1))


def fedbuff(cycles: Cycles) -> Weights:
    """Divide the discounted sum of a buffer by its length."""
    return _buffered(cycles, lambda age, utility: 1 / sqrt(1 + age), sized=False)


def async_fedavg(cycles: Cycles) -> Weights:
    """Late updates count as all others."""
    return _buffered(cycles, lambda age, utility: 1.0, sized=True)


def felix(cycles: Cycles) -> Weights:
    """Weigh by samples, age and utility."""
    return _buffered(cycles, felix_weight, sized=True)


def refl(cycles: Cycles) -> Weights:
    """Weigh a late update by its age, and by how far it moves the mean of the fresh ones."""
    models = [FIRST]
    for version, cycle in enumerate(cycles):
        ages = [version - update.version for update in cycle]
        starts = [models[update.version] for update in cycle]
        changes = [train(x, update.client) - x for x, update in zip(starts, cycle, strict=True)]
        fresh = [change for change, age in zip(changes, ages, strict=True) if not age]
        mean = np.mean(fresh, 0)
        deviations = [
            np.sum((np.mean([*fresh, change], 0) - mean) ** 2) / (mean @ mean) * bool(age)
            for change, age in zip(changes, ages, strict=True)
        ]
        weights = [
            0.65 / (age + 1) + 0.35 * (1 - exp(-deviation / max(deviations))) if age else 1.0
            for age, deviation in zip(ages, deviations, strict=True)
        ]
        models.append(models[-1] + np.average(changes, 0, weights))
    return models[-1]
