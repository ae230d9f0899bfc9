"""FedKSeed, DeComFL, Spry, FFA-LoRA and FlexLoRA as plain loops in float64.

They keep one flat model and no seeds' history, and take only the random numbers from flame's
conventions. The numbers are those of the baselines in flame/baselines.yaml.
"""

import numpy as np
import torch
from torch import nn

from bench.references.conformance.plain import LR, by_size, rounds_of, steps_of
from bench.references.conformance.work import (
    FIRST,
    SIZES,
    TENSORS,
    Cycles,
    Weights,
    gradient_of,
    loss_of,
    network,
)

RUN_SEED = 1
SEEDS, STEPS, PROBES = 32, 3, 4
RANKS, RANK, SCALE = (1, 2, 3), 3, 2.0
SHAPES = [tensor.shape for tensor in network().parameters()]
OUTPUTS, INPUTS = SHAPES[0]
FIRST_A = np.random.default_rng(1).uniform(-0.5, 0.5, (RANK, INPUTS))
BASE = FIRST[: OUTPUTS * INPUTS].reshape(OUTPUTS, INPUTS)
HEAD = slice(-(SHAPES[-2].numel() + SHAPES[-1].numel()), None)


def direction(seed: int) -> Weights:
    """Return the random direction of a seed."""
    generator = torch.Generator().manual_seed(seed)
    parts = [torch.randn(shape, generator=generator).flatten() for shape in SHAPES]
    return torch.cat(parts).double().numpy()


def fedkseed(cycles: Cycles, lr: float = 0.002, eps: float = 5e-4) -> Weights:
    """It is FedAvg of models that took zeroth-order steps along some of K directions."""
    w = FIRST
    for cycle, clients in zip(cycles, rounds_of(cycles), strict=True):
        models = []
        for update in cycle:
            generator, x = torch.Generator().manual_seed(update.seed % 2**63), w
            for pick in torch.randint(SEEDS, (STEPS,), generator=generator).tolist():
                z = direction(RUN_SEED * SEEDS + pick)
                rise = loss_of(x + eps * z, update.client) - loss_of(x - eps * z, update.client)
                x = x - lr * rise.item() / (2 * eps) * z
            models.append(x)
        w = by_size(models, clients)
    return w


def decomfl(cycles: Cycles, lr: float = 0.02, eps: float = 1e-3) -> Weights:
    """It is the plain mean of models that took zeroth-order steps along the same directions."""
    w = FIRST
    for version, clients in enumerate(rounds_of(cycles)):
        first = 10**6 * RUN_SEED + version * STEPS * PROBES
        directions = [direction(first + number) for number in range(STEPS * PROBES)]
        models = []
        for client in clients:
            x = w
            for probes in np.split(np.array(directions), STEPS):
                rises = [(loss_of(x + eps * z, client) - loss_of(x, client)).item() for z in probes]
                x = x - lr * np.array(rises) / eps @ probes / PROBES
            models.append(x)
        w = np.mean(models, 0)
    return w


def spry_authors(cycles: Cycles, lr: float = 1e-4, server_lr: float = 0.01) -> Weights:
    """Pairs of tensors are dealt to the cohort. Clients run an epoch of AdamW, the server Yogi."""
    w, m, v, layers = FIRST, 0 * FIRST, 0 * FIRST, TENSORS // 2
    for cycle in cycles:
        total, samples = 0 * w, 0 * w
        for turn, update in enumerate(sorted(cycle, key=lambda each: each.client)):
            own = layers % len(cycle) == turn % (layers.max() + 1)
            x, part = w.copy(), torch.tensor(w[own])
            optimizer = torch.optim.AdamW([part], lr)
            draw = {
                "generator": torch.Generator().manual_seed(update.seed % 2**63),
                "dtype": part.dtype,
            }
            sizes = np.unique(TENSORS[own], return_counts=True)[1]
            for _ in range(0, SIZES[update.client], 8):
                probe = torch.cat([torch.randn(size, **draw) for size in sizes])
                part.grad = float(gradient_of(x, update.client)[own] @ probe.numpy()) * probe
                optimizer.step()
                x[own] = part.numpy()
            total += SIZES[update.client] * (x - w)
            samples += SIZES[update.client] * own
        change = total / samples
        m = 0.9 * m + 0.1 * change
        v = v - 0.01 * change**2 * np.sign(v - change**2)
        w = w + server_lr * m / (np.sqrt(v) + 1e-3)
    return w


def with_lora(model: nn.Module) -> nn.Module:
    """Return the model with peft's LoRA in its first layer, and a trainable head."""
    from peft import LoraConfig, get_peft_model

    config = LoraConfig(
        r=RANK, lora_alpha=SCALE * RANK, target_modules=["0"], modules_to_save=["3"]
    )
    adapted = get_peft_model(model, config)
    model[0].lora_A["default"].weight.data = torch.tensor(FIRST_A)
    return adapted


def merged(a: Weights, b: Weights, head: Weights) -> Weights:
    """Return the weights of the network that an adapter and a head stand for."""
    w = FIRST.copy()
    w[: BASE.size], w[HEAD] = (BASE + SCALE * b @ a).ravel(), head
    return w


def train_lora(
    a: Weights, b: Weights, head: Weights, client: int, trains_a: bool
) -> tuple[Weights, Weights, Weights]:
    """Take steps of SGD, with the factors' gradients by the chain rule."""
    for _ in range(steps_of(client)):
        gradient = gradient_of(merged(a, b, head), client)
        of_product = SCALE * gradient[: BASE.size].reshape(BASE.shape)
        a, b = a - trains_a * LR * b.T @ of_product, b - LR * of_product @ a.T
        head = head - LR * gradient[HEAD]
    return a, b, head


def ffa_lora(cycles: Cycles) -> Weights:
    """Train and average B and the head."""
    b, head = np.zeros((OUTPUTS, RANK)), FIRST[HEAD]
    for clients in rounds_of(cycles):
        trained = [train_lora(FIRST_A, b, head, client, trains_a=False) for client in clients]
        _, all_b, heads = zip(*trained, strict=True)
        b, head = by_size([*all_b], clients), by_size([*heads], clients)
    return merged(FIRST_A, b, head)


def flexlora(cycles: Cycles) -> Weights:
    """Train factors of each client's rank, and take the full SVD of their mean product."""
    a, b, head = FIRST_A, np.zeros((OUTPUTS, RANK)), FIRST[HEAD]
    for clients in rounds_of(cycles):
        ranks = [RANKS[client % len(RANKS)] for client in clients]
        trained = [
            train_lora(a[:rank], b[:, :rank], head, client, trains_a=True)
            for client, rank in zip(clients, ranks, strict=True)
        ]
        u, s, vh = np.linalg.svd(by_size([own_b @ own_a for own_a, own_b, _ in trained], clients))
        a, b = vh[:RANK], u[:, :RANK] * s[:RANK]
        head = by_size([own_head for *_, own_head in trained], clients)
    return merged(a, b, head)
