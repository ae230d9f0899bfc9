"""Small models that train with and without graphs, and with one and many clients at a time."""

import os
from contextlib import closing
from dataclasses import replace
from unittest.mock import patch

import numpy as np
import torch
from torch import nn

import flame
from flame import networks
from flame.core.computations import Evaluate, Work
from flame.runtime.compute.concurrent_gpu_jobs import Overlapping
from flame.runtime.compute.learner_setup import open_learner
from flame.tasks.device import choose_device
from flame.tasks.pytorch.cuda_graphs import replicas
from flame.vectors import tensor, vector
from tests.gpus import imitated

ASKED = os.environ.get("FLAME_TEST_DEVICE", "pretended")
IS_REAL = ASKED != "pretended" and choose_device(ASKED).startswith("cuda")
DEVICE = choose_device(ASKED) if IS_REAL else imitated.NAME
CLIENTS, ROUNDS = 4, 3


class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.first, self.norm = nn.Linear(6, 8), nn.BatchNorm1d(8)
        self.drop, self.last = nn.Dropout(0.3), nn.Linear(8, 3)

    def forward(self, x):
        return self.last(self.drop(self.norm(self.first(x)).relu()))


class Branching(Net):
    def forward(self, x):
        hidden = self.first(x)
        return self.last(self.norm(hidden if hidden.mean() > 0 else -hidden))


class Drawing(Net):
    def forward(self, x):
        return self.last(self.norm(self.first(x)) * torch.rand(()))


class Copying(Net):
    def forward(self, x):
        return self.last(self.norm(self.first(x)) + torch.ones(1).to(x.device, non_blocking=True))


class Counting(Net):
    calls = 0

    def forward(self, x):
        Counting.calls += 1
        return self.last(self.norm(self.first(x)))


class Paired(Net):
    def forward(self, left, right):
        return self.last(self.norm(self.first(left) + self.first(right)))


class Named(Net):
    def forward(self, left, right):
        return self.last(self.norm(self.first(left) + self.first(right).tanh()))


class Adjacent(Net):
    def __init__(self):
        super().__init__()
        self.register_buffer("edges", (torch.eye(8) + torch.eye(8).roll(1, 0)).to_sparse())

    def forward(self, x):
        return self.last(torch.mm(self.edges, self.first(x).T).T)


class Looking(nn.Module):
    def __init__(self):
        super().__init__()
        self.table, self.last = nn.EmbeddingBag(2, 8, sparse=True), nn.Linear(8, 3)

    def forward(self, x):
        return self.last(self.table((x > 0).long()))


class Shifted(nn.Linear):
    def __init__(self):
        super().__init__(6, 3)
        self.register_buffer("shift", torch.zeros(3))

    def forward(self, x):
        return nn.functional.linear(x + self.shift.sum(), self.weight, self.bias)


class Recurrent(nn.Module):
    def __init__(self, dropout=0.0):
        super().__init__()
        self.lstm = nn.LSTM(2, 16, 2, batch_first=True, dropout=dropout)
        self.last = nn.Linear(16, 3)

    def forward(self, x):
        return self.last(self.lstm(x.view(-1, 3, 2))[0][:, -1])


def frozen():
    model = Net()
    model.first.requires_grad_(False)
    return model


def pictures(*layers):
    return nn.Sequential(nn.Linear(6, 3 * 32 * 32), nn.Unflatten(1, (3, 32, 32)), *layers)


def attention():
    layer = nn.TransformerEncoderLayer(16, 2, 32, batch_first=True)
    tokens = nn.Linear(6, 64), nn.Unflatten(1, (4, 16))
    return nn.Sequential(*tokens, nn.TransformerEncoder(layer, 2), nn.Flatten(), nn.Linear(64, 3))


MODELS = {
    "net": Net,
    "branching": Branching,
    "drawing": Drawing,
    "counting": Counting,
    "copying": Copying,
    "paired": Paired,
    "named": Named,
    "sparse buffer": Adjacent,
    "sparse embedding": Looking,
    "shifted": Shifted,
    "frozen": frozen,
    "lstm": Recurrent,
    "lstm with dropout": lambda: Recurrent(0.3),
    "resnet": lambda: pictures(networks.resnet20(3, 3)),
    "attention": attention,
}


class Points(flame.Task):
    """Each client has 14 samples: three batches, and a short one."""

    kind: str = "net"
    count: int = 14 * CLIENTS

    def model(self):
        return MODELS[self.kind]()

    def train(self, count=None):
        x = torch.randn(count or self.count, 6)
        y = x[:, :3].argmax(1)
        return (x, x.flip(1), y) if self.kind == "paired" else (x, y)

    def test(self):
        torch.manual_seed(1)
        return self.train(8)


class Augmented(Points):
    def augment(self, x):
        return x + 0.1 * torch.randn_like(x)


class Doubled(Points):
    def augment(self, x, y):
        return torch.cat([x, x + 0.1 * torch.randn_like(x)]), y.repeat(2)


class PartlyLabelled(Points):
    def train(self, count=None):
        x, y = super().train(count)
        return x, y.where(torch.arange(len(y)) % 5 > 0, -100)


class Lazy(Points):
    def train(self, count=None):
        return [*zip(*super().train(count), strict=True)]


class Sites(flame.Task):
    """Every second site lists its columns in another order."""

    def model(self):
        return Named()

    def client_train(self, client):
        x = torch.randn(14, 6, generator=torch.Generator().manual_seed(client))
        columns = {"left": x, "right": x.square()}
        return dict(sorted(columns.items(), reverse=client % 2 == 1)), x[:, :3].argmax(1)

    def test(self):
        return self.client_train(CLIENTS)


strength = 1.0


class Rescaling(Net):
    def forward(self, x):
        return self.last(self.first(x / strength if self.training else x))


class Noisy(Points):
    """`augment` tells the model how much noise it has added."""

    def model(self):
        return Rescaling()

    def augment(self, x):
        global strength  # noqa: PLW0603
        strength = float(np.random.uniform(0.5, 1))
        return x + (1 - strength) * torch.randn_like(x)


class Constant(Noisy):
    def augment(self, x):
        return x + 0.1 * torch.randn_like(x)


def is_marked(x):
    """Whether a batch is one of the few on which `strength` changes, as with occasional MixUp."""
    return len(x) == 4 and torch.rand(()) < 0.04


class SometimesNoisy(Noisy):
    def augment(self, x):
        global strength  # noqa: PLW0603
        strength = 0.5 if is_marked(x) else 1.0
        return x


class Sharpening(Net):
    def __init__(self):
        super().__init__()
        self.sharpness = 1.0

    def forward(self, x):
        return self.last(self.first(x * self.sharpness))


built = []


class SetsAttribute(Points):
    def model(self):
        built[:] = [Sharpening()]
        return built[0]

    def augment(self, x):
        built[0].sharpness = 2.0 if is_marked(x) else 1.0
        return x


class ServerShifts(Points):
    kind: str = "shifted"
    shared_buffers = ("shift",)


class SharingSamples(flame.FedAvg):
    """All clients also train on the first two samples."""

    def batch_rows(self, rows, seed):
        return (np.append(each, [0, 1]) for each in super().batch_rows(rows, seed))


class DefaultFit(flame.Algorithm):
    pass


def case(task=None, method=None, **settings):
    method = method or {"type": "local_sgd"}
    settings = {"batch_size": 4, "epochs": 2, "lr": 0.05} | settings
    method = method | settings if isinstance(method, dict) else method(**settings)
    sizes = dict.fromkeys(("clients", "buffer_size", "concurrency"), CLIENTS)
    return flame.Condition(task=task or Points(), method=method, stop={"rounds": 1}, **sizes)


MOMENTUM = {"type": "SGD", "momentum": 0.9, "nesterov": True, "weight_decay": 0.01}
CAPTURED = {
    "fedavg": case(),
    "momentum and a schedule": case(
        optimizer=MOMENTUM, lr_schedule={"type": "cosine", "rounds": 4}
    ),
    "adamw, clipped": case(optimizer={"type": "AdamW", "eps": 0.001}, max_grad_norm=0.5),
    "fedprox": case(method={"type": "fedprox", "mu": 0.5}),
    "scaffold": case(method={"type": "scaffold"}),
    "ditto": case(method={"type": "ditto"}),
    "fedrep": case(method={"type": "fedrep"}),
    "default fit": case(method=DefaultFit),
    "augmented": case(Augmented()),
    "more samples by augment": case(Doubled()),
    "a global number that stays": case(Constant()),
    "lazy": case(Lazy()),
    "two inputs": case(Points(kind="paired")),
    "columns in two orders": case(Sites()),
    "frozen layer": case(Points(kind="frozen")),
}
NOT_CAPTURED = {
    "branch on a value": case(Points(kind="branching")),
    "python with an effect": case(Points(kind="counting")),
    "a copy that doesn't wait": case(Points(kind="copying")),
    "a number from augment": case(Noisy()),
    "sparse buffer": case(Points(kind="sparse buffer")),
    "sparse embedding": case(Points(kind="sparse embedding"), optimizer=MOMENTUM),
    "rmsprop": case(optimizer="RMSprop", lr=0.001),
    "diloco": case(method={"type": "diloco"}),
}
REAL_CAPTURED = {name: case(Points(kind=name)) for name in ("lstm", "resnet", "attention")}
REAL_CAPTURED["bfloat16"] = case(Points(autocast="bfloat16"))
REAL_NOT_CAPTURED = {name: case(Points(kind=name)) for name in ("lstm with dropout", "drawing")}
CASES = CAPTURED | NOT_CAPTURED | REAL_CAPTURED | REAL_NOT_CAPTURED


def train(of, device, most=replicas.MOST, **changes):
    """Return all results, the launches of graphs, and the most jobs that were paused at once.

    Evaluations come between the jobs, as in an asynchronous run.
    """
    eval_ = of.eval.model_copy(update={"every": 0})
    learner = open_learner(of.model_copy(update={"eval": eval_, **changes}), device=device)
    given, kept, results, paused = dict(learner.facts.init), {}, [], 0
    with closing(Overlapping(learner)) as executor, patch.object(replicas, "MOST", most):
        for version in range(ROUNDS):
            works = [
                Work(node, version, 0, CLIENTS * version + number, given)
                for number, node in enumerate(of.nodes)
            ]
            works = [replace(work, kept=kept.get(work.node, {})) for work in works]
            for work, ticket in zip(works, [*map(executor.submit, works)], strict=True):
                finished = ticket.wait()
                assert finished.result, finished.traceback
                paused = max(paused, 1 + len(executor._paused))
                results += [finished.result, learner.run(Evaluate(0, given))]
                kept[work.node] = finished.result.kept
            given = given | {"theta": tensor(0.9 * vector(given["theta"]))}
            if of.method.type == "scaffold":
                given["c"] = results[-2].sent["change"]
    task_replicas = learner.task._replicas
    return results, task_replicas.launches.total() if task_replicas else 0, paused


def gap(one, other):
    """Return the relative difference of the last updates."""
    ours, plain = (vector(each[-2].sent["delta"]) for each in (one, other))
    return float(np.linalg.norm(ours - plain) / np.linalg.norm(plain))


def examine(of, device):
    together, launches, paused = train(of, device)
    return {
        "launches": launches,
        "paused": paused,
        "equals one at a time": together == train(of, device, most=1)[0],
        "equals no graphs": together == train(of, device, replay_steps=False)[0],
        "gap to plain": gap(together, train(of, device, kernels="plain")[0]),
    }
