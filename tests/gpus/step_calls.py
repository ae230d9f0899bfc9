"""Counts the operations of torch in a step of a user's own `fit`, and in one of a plain loop.

    python -m tests.gpus.step_calls

It counts all that reach torch's dispatcher, those of the backward pass too. Views are left out,
since they launch no kernel. A longer job minus a shorter one leaves only the steps.
The GPU is imitated, unless FLAME_TEST_DEVICE names one. The loop's optimizer is fused too.
"""

from collections import Counter
from contextlib import nullcontext

import torch
from torch import nn
from torch.utils._python_dispatch import TorchDispatchMode

import flame
from flame import networks
from flame.core.computations import Work
from flame.runtime.compute.learner_setup import open_learner
from tests.gpus.captured import DEVICE, IS_REAL
from tests.gpus.imitated import imitated_gpu

BATCH, STEPS = 4, 3
COPIES = ("_to_copy", "_local_scalar_dense", "_pin_memory")
"""What moves values between the host and a GPU."""
MODELS = {
    "perceptron": lambda: nn.Sequential(
        nn.Flatten(), nn.Linear(3072, 64), nn.ReLU(), nn.Linear(64, 10)
    ),
    "cnn": lambda: networks.cnn(3, 32, 32, 10),
    "resnet20": lambda: networks.resnet20(3, 10),
}
OPTIMIZERS = {"SGD": {}, "momentum": {"momentum": 0.9, "weight_decay": 5e-4}, "AdamW": {}}


class Counting(TorchDispatchMode):
    def __init__(self):
        super().__init__()
        self.calls = Counter()

    def __torch_dispatch__(self, func, types, args=(), kwargs=None):
        if func.namespace == "aten" and not func.is_view:
            self.calls[func.overloadpacket.__name__] += 1
        return func(*args, **(kwargs or {}))


class Pictures(flame.Task):
    kind: str

    def model(self):
        return MODELS[self.kind]()

    def train(self, count=2 * STEPS * BATCH):
        return torch.rand(count, 3, 32, 32), torch.arange(count) % 10

    def test(self):
        return self.train(10)


class OwnFit(flame.Algorithm):
    def fit(self, client):
        for x, y in client.batches():
            client.step(client.loss(client.model(x), y))


def _in_a_step(job):
    counts = []
    for steps in (STEPS, 2 * STEPS):
        go = job(steps)
        go()  # the first job moves the samples
        with Counting() as counting:
            go()
        counts.append(counting.calls)
    return {name: count / STEPS for name, count in (counts[1] - counts[0]).items()}


def of_flame(model, optimizer, device):
    """Return how often a step calls each operation."""
    chosen = {"type": optimizer.replace("momentum", "SGD"), **OPTIMIZERS[optimizer]}

    def job(steps):
        method = OwnFit(batch_size=BATCH, steps=steps, optimizer=chosen, lr=0.001)
        asked = flame.Condition(
            task=Pictures(kind=model), method=method, clients=1, stop={"rounds": 1}
        )
        learner = open_learner(asked, device=device)
        return lambda: learner.run(Work(asked.nodes[0], 0, 0, 0, dict(learner.facts.init)))

    return _in_a_step(job)


def of_loop(model, optimizer, device):
    """The same for a loop that has its samples on the device, and keeps no loss."""
    module, (x, y) = MODELS[model]().to(device), Pictures(kind=model).train()
    x, y, make = x.to(device), y.to(device), getattr(torch.optim, optimizer, torch.optim.SGD)

    def train(steps):
        stepper = make(module.parameters(), lr=0.001, fused=True, **OPTIMIZERS[optimizer])
        for rows in torch.randperm(steps * BATCH, device=device).split(BATCH):
            stepper.zero_grad()
            nn.functional.cross_entropy(module(x[rows]), y[rows]).backward()
            stepper.step()

    return _in_a_step(lambda steps: lambda: train(steps))


def main():
    for model in MODELS:
        for optimizer in OPTIMIZERS:
            sides = [count(model, optimizer, DEVICE) for count in (of_flame, of_loop)]
            ours, theirs = (sum(each.values()) for each in sides)
            copies = [sum(each.get(name, 0) for name in COPIES) for each in sides]
            print(f"{model}, {optimizer}: {ours:g} / {theirs:g} = {ours / theirs:.2f}", end="; ")
            print("copies: {:g} / {:g}".format(*copies))


if __name__ == "__main__":
    with nullcontext() if IS_REAL else imitated_gpu():
        main()
