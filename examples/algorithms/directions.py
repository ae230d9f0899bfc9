"""Moves along random directions that are given by their seeds, for FedKSeed and DeComFL."""

import torch

from flame.errors import ConfigError


def refuse_unused_settings(method):
    """Each job has exactly `steps` steps, and none of them has a gradient to clip."""
    for name in ("epochs", "seconds", "partial_work", "max_grad_norm"):
        if getattr(method, name) is not None:
            what = f"`method.{name}` has no effect with `method: {method.type}`"
            raise ConfigError(what, "remove it; `method.steps` sets the local work")


def move(parameters, first_seed, distances):
    """Move the parameters in place, along the directions of consecutive seeds."""
    seeded = enumerate(distances, int(first_seed))
    moves = [(torch.Generator().manual_seed(seed), length) for seed, length in seeded if length]
    for part in parameters.values():
        # In 16 bits, each small move by itself would be rounded away.
        total = part.float() if part.element_size() < 4 else part
        for generator, length in moves:
            total.add_(torch.randn(part.shape, generator=generator).to(total), alpha=length)
        if total is not part:
            part.copy_(total)


def refuse_late(method, server, replies):
    """A late reply's numbers belong to other directions than those of this round."""
    if any(reply.version != server.version for reply in replies):
        raise ConfigError(f"{method} got a late reply", "set `loop: sync` and `staleness: exact`")
