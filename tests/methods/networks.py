"""Two small networks, for methods that treat some layers differently."""

import torch
from torch import nn

from flame.tasks.user_task import Task


class Product(Task):
    """The model w a x with the loss (w a x - y)^2 / 2.

    x is 1. y is 2 for one client and 4 for another.
    """

    def model(self):
        layers = [nn.Linear(1, 1, bias=False, dtype=torch.float64) for _ in "aw"]
        for each in layers:
            nn.init.ones_(each.weight)
        return nn.Sequential(*layers)

    def train(self):
        y = torch.tensor([[2.0], [4.0]], dtype=torch.float64)
        return torch.ones_like(y), y

    test = train

    def clients(self, count):
        return [[0], [1]]

    def loss(self, outputs, y):
        return (outputs - y)[:, 0] ** 2 / 2


class Normed(Task):
    """Batch norm below a linear layer. The clients have equal labels, and inputs x and 2 x + 3.

    second: number of samples of the second client.
    """

    second: int = 32

    def model(self):
        return nn.Sequential(nn.BatchNorm1d(4), nn.Linear(4, 3))

    def train(self):
        x, y = torch.randn(32, 4), torch.arange(32) % 3
        return torch.cat([x, 2 * x + 3]), torch.cat([y, y])

    test = train

    def clients(self, count):
        return [range(32), range(32, 32 + self.second)]
