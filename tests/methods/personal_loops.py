"""Personalized methods and fine-tuning as plain loops in float64, on whole batches.

A rule maps the server's weights, a client's memory and its samples to its reply and its own model.
"""

from contextlib import nullcontext
from copy import deepcopy
from functools import partial

import numpy as np
import pytest
import torch
from torch import nn
from torch.func import functional_call, grad
from torch.nn.functional import cross_entropy

import flame

CLIENTS, STEPS, LR = 4, 3, 0.05
CLASSES = [[0, 1, 2], [0, 1], [2, 3, 4, 5], [1, 4, 5], [0, 3, 5], [2, 4]]
SIZES = [30, 20, 50, 40, 30, 21]
CENTRES = np.random.default_rng(9).normal(size=(6, 8))
LOCAL = {"lr": LR, "epochs": STEPS, "batch_size": "full"}


class Own(flame.Algorithm):
    pass


class OwnPersonal(flame.Algorithm):
    personal = True


def data(client, is_test=False):
    y = np.resize(CLASSES[client], 12 + client if is_test else SIZES[client])
    noise = np.random.default_rng([client, is_test]).normal(size=(len(y), 8))
    return torch.tensor(CENTRES[y] + noise), torch.tensor(y)


class Net(nn.Module):
    """Its head is defined first, so that only a pass shows which layer is the last."""

    def __init__(self, has_norm=False, dropout=0.0):
        super().__init__()
        with torch.random.fork_rng():
            torch.manual_seed(0)
            self.head = nn.Linear(7, 6)
            norm = [nn.BatchNorm1d(7)] * has_norm
            self.body = nn.Sequential(nn.Linear(8, 7), *norm, nn.Tanh(), nn.Dropout(dropout))
        self.double()

    def forward(self, x):
        return self.head(self.body(x))


class Sites(flame.Task):
    has_norm: bool = False
    dropout: float = 0.0
    lower_is_better = False

    def model(self):
        return Net(self.has_norm, self.dropout)

    def client_train(self, client):
        return data(client)

    def client_test(self, client):
        return data(client, True)

    def metrics(self, outputs, y):  # unlike an accuracy, this shows every digit
        return {"fit": -float(cross_entropy(outputs, y))}


def simulate(baseline, **settings):
    usual = {"task": Sites(), "clients": CLIENTS, "method": LOCAL, "stop": {"rounds": 3}}
    return flame.run(flame.Condition(baseline=baseline, **usual | settings), flame.World(pool=0))


def weights(model):
    return {name: each.detach().clone() for name, each in model.named_parameters()}


def distance(one, other):
    return max(float((one[name] - other[name]).abs().max()) for name in one)


def mean(models, shares):
    pairs = [*zip(models, shares, strict=True)]
    return {name: sum(n * each[name] for each, n in pairs) / sum(shares) for name in models[0]}


def trained(model, x, y, steps, prefix="", **options):
    model = deepcopy(model).train()
    moving = [each for name, each in model.named_parameters() if name.startswith(prefix)]
    optimizer = torch.optim.SGD(moving, **options)
    for _ in range(steps):
        optimizer.zero_grad()
        cross_entropy(model(x), y).backward()
        optimizer.step()
    return model


@torch.no_grad()
def fit(model, client):
    x, y = data(client, True)
    return -float(cross_entropy(model.eval()(x), y))


NET = Net()
FIRST, HEAD, BODY = weights(NET), ("head.weight", "head.bias"), ("body.0.weight", "body.0.bias")


def loss(w, x, y):
    return cross_entropy(functional_call(NET, w, x), y)


def sgd(w, batch, steps=STEPS, names=HEAD + BODY):
    for _ in range(steps):
        g = grad(loss)(w, *batch)
        w = w | {name: w[name] - LR * g[name] for name in names}
    return w


def shared(names, w, memory, batch):
    return sgd(w, batch, names=names), None


def keeping(names, w, memory, batch):
    memory.update(sgd(w | {name: memory.get(name, FIRST[name]) for name in names}, batch))
    own = w | {name: memory[name] for name in names}
    return memory | {name: FIRST[name] for name in names}, own


def first_order(w, memory, batch):
    for _ in range(STEPS):
        g = grad(loss)(sgd(w, batch, 1), *batch)
        w = {name: w[name] - 0.1 * g[name] for name in w}
    return w, None


def proximal(w, memory, batch):
    own = w
    for _ in range(STEPS):
        for _ in range(5):
            g = grad(loss)(own, *batch)
            own = {name: own[name] - LR * (g[name] + 15 * (own[name] - w[name])) for name in w}
        w = {name: w[name] - 0.05 * 15 * (w[name] - own[name]) for name in w}
    return w, own


def mixture(w, memory, batch):
    def mixed(v, alpha, w):
        return {name: alpha * v[name] + (1 - alpha) * w[name] for name in w}

    v, alpha = memory.get("v", w), memory.get("alpha", torch.tensor(0.5).double())
    for _ in range(STEPS):
        by_v, by_alpha = grad(lambda *parts: loss(mixed(*parts), *batch), (0, 1))(v, alpha, w)
        v = {name: v[name] - LR * by_v[name] for name in v}
        alpha, w = (alpha - LR * by_alpha).clamp(0, 1), sgd(w, batch, 1)
    memory.update(v=v, alpha=alpha)
    return w, mixed(v, alpha, w)


RULES = {
    "fedavg_ft": partial(shared, HEAD + BODY),
    "fedper": partial(keeping, HEAD),
    "lg_fedavg": partial(keeping, BODY),
    "fedbabu": partial(shared, BODY),
    "per_fedavg": first_order,
    "pfedme": proximal,
    "apfl": mixture,
}


def servers_model(run, baseline):
    """Return the shared model, which comes with a warning if clients have their own."""
    is_personal = baseline in ("apfl", "ditto", "fedbn", "fedper", "lg_fedavg", "pfedme")
    with pytest.warns(match="this is the server's model") if is_personal else nullcontext():
        return run.model()
