"""Clients with different architectures: each trains one body, and all share the head."""

import torch
from torch import nn

import flame
from flame.examples.algorithms.handwriting import Digits

BODIES = ("mlp", "cnn")


class Family(nn.Module):
    """All architectures in one module. Called as a whole, it is their ensemble."""

    def __init__(self):
        super().__init__()
        self.mlp = nn.Sequential(nn.Linear(64, 72), nn.ReLU())
        convolution = nn.Conv2d(1, 8, 4, stride=2)
        self.cnn = nn.Sequential(nn.Unflatten(1, (1, 8, 8)), convolution, nn.ReLU(), nn.Flatten())
        self.head = nn.Linear(72, 10)

    def member(self, body):
        return nn.Sequential(self.get_submodule(body), self.head)

    def forward(self, x):
        return torch.stack([self.member(body)(x) for body in BODIES]).mean(0)


class FamilyDigits(Digits):
    def model(self):
        return Family()


def body_of(client):
    return BODIES[client % len(BODIES)]


class SharedHead(flame.Algorithm):
    def send(self, server, client):
        parts = (f"{body_of(client)}.", "head.")
        return {name: weight for name, weight in server.weights.items() if name.startswith(parts)}

    def fit(self, client):
        model = client.model.member(body_of(client.number))
        for x, y in client.batches():
            client.step(client.loss(model(x), y))
        weights = client.weights()
        return {name: weights[name] for name in client.received}

    def combine(self, server, replies):  # a weight is averaged over the clients that have it
        server.weights.update(server.mean(replies))
