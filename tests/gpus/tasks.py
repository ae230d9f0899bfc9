"""Small tasks that meet what differs on a GPU."""

import os

import torch
from torch import nn

import flame

if os.environ.get("FLAME_TEST_DEVICE") == "pretended":  # also in the processes of a run
    from tests.gpus.pretended import pretend

    pretend()


class Pictures(flame.Task):
    """Its convolutions are wide enough for a GPU to use TF32."""

    dropout: float = 0.0

    def model(self):
        layers = [nn.Conv2d(8, 16, 3), nn.Tanh(), nn.Conv2d(16, 16, 3), nn.Tanh(), nn.Flatten()]
        return nn.Sequential(*layers, nn.Dropout(self.dropout), nn.Linear(64, 2))

    def train(self):
        x = torch.randn(32, 8, 6, 6)
        return x, (x[:, 0].mean((1, 2)) > 0).long()

    def test(self):
        x = torch.linspace(-1, 1, 8 * 288).sin().view(8, 8, 6, 6)
        return x, torch.arange(8) % 2


class Doubles(flame.Task):
    """A regression whose labels come from NumPy."""

    def model(self):
        return nn.Linear(4, 1)

    def train(self):
        x = torch.randn(64, 4)
        return x, x.sum(1, keepdim=True).double().numpy()

    def test(self):
        return torch.eye(4), torch.ones(4, 1).double().numpy()


def put(x):
    """torch has no deterministic `put_` for any device."""
    return x.clone().put_(x.new_zeros(1, dtype=torch.long), x.new_zeros(1))


class Putting(Pictures):
    def model(self):
        model = super().model()
        model.register_forward_pre_hook(lambda module, args: put(args[0]))
        return model


class PuttingLoop(flame.Algorithm):
    def fit(self, client):
        for x, y in client.batches():
            client.step(client.loss(client.model(put(x)), y))


def condition(task, rounds=3, **changes):
    method = {"type": "local_sgd", "batch_size": 8}
    sizes = {"clients": 2, "buffer_size": 2, "concurrency": 2, "stop": {"rounds": rounds}}
    return flame.Condition(task=task, **{"method": method} | sizes | changes)
