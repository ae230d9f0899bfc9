"""Twelve algorithms and models whose work depends on device, client, round or data."""

import torch
from torch import nn
from torch.nn.utils.rnn import pad_sequence
from torch.utils.checkpoint import checkpoint

import flame

WIDTH = 128


def blocks(count):
    return nn.Sequential(*(nn.Sequential(nn.Linear(WIDTH, WIDTH), nn.ReLU()) for _ in range(count)))


class Points(flame.Task):
    def model(self):
        return nn.Sequential(nn.Linear(8, WIDTH), blocks(4), nn.Linear(WIDTH, 4))

    def train(self):
        x = torch.randn(1800, 8, generator=torch.Generator().manual_seed(0))
        return x, x[:, :4].argmax(1)

    def test(self):
        return tuple(part[:64] * 1 for part in self.train())


class Routed(nn.Module):
    def __init__(self):
        super().__init__()
        self.gate, self.experts = nn.Linear(WIDTH, 12), blocks(12)

    def forward(self, x):
        shares, chosen = self.gate(x).softmax(-1).topk(2)
        out = torch.zeros_like(x)
        for number in chosen.unique():
            rows, place = (chosen == number).nonzero(as_tuple=True)
            out = out.index_add(0, rows, self.experts[number](x[rows]) * shares[rows, place, None])
        return out


class Experts(Points):
    def model(self):
        return nn.Sequential(nn.Linear(8, WIDTH), Routed(), nn.Linear(WIDTH, 4))


class Exiting(nn.Module):
    """Only the samples that the head is unsure of pass the deep layers."""

    def __init__(self):
        super().__init__()
        self.deep, self.head = blocks(4), nn.Linear(WIDTH, 4)

    def forward(self, x):
        unsure = (self.head(x).softmax(-1).amax(-1) < 0.6).nonzero()[:, 0]
        return self.head(x.index_add(0, unsure, self.deep(x[unsure])))


class EarlyExits(Points):
    def model(self):
        return nn.Sequential(nn.Linear(8, WIDTH), Exiting())


class Reading(nn.Module):
    def __init__(self):
        super().__init__()
        self.words, self.head = nn.Embedding(50, 32), nn.Linear(32, 2)
        self.layer = nn.TransformerEncoderLayer(32, 2, 64, dropout=0.0, batch_first=True)

    def forward(self, x):
        return self.head(self.layer(self.words(x)).mean(1))


class Texts(flame.Task):
    def model(self):
        return Reading()

    def client_train(self, client):
        lengths = torch.randint(2, 10 + 2 * client, (20 + client,))
        return [(torch.randint(1, 50, (length,)), int(length) % 2) for length in lengths]

    def test(self):
        return [(torch.full((5,), row), row % 2) for row in range(1, 9)]

    def collate(self, samples):
        words, labels = zip(*samples, strict=True)
        return pad_sequence([*words], batch_first=True), torch.tensor(labels)


class Training(flame.Algorithm):
    def fit(self, client):
        for x, y in client.batches():
            client.step(self.batch_loss(client, x, y))

    def batch_loss(self, client, x, y):
        return client.loss(client.model(x), y)


class DepthBySpeed(Training):
    def send(self, server, client):
        slowest = max(server.profile(each).step_s for each in range(server.clients))
        return server.weights | {"frozen": int(4 * server.profile(client).step_s / slowest)}

    def fit(self, client):
        frozen = int(client.received["frozen"])
        client.model[0].requires_grad_(not frozen)
        client.model[1][:frozen].requires_grad_(False)
        super().fit(client)


class RecomputingByMemory(Training):
    def send(self, server, client):
        return server.weights | {"small": server.profile(client).memory_gb < 1.5}

    def batch_loss(self, client, x, y):
        if not client.received["small"]:
            return super().batch_loss(client, x, y)
        return client.loss(checkpoint(client.model, x, use_reentrant=False), y)


class AccumulatingByClient(flame.Algorithm):
    def fit(self, client):
        every = 1 + client.number % 3
        for number, (x, y) in enumerate(client.batches(), 1):
            loss = client.loss(client.model(x), y)
            loss.backward()
            client.log(loss=loss)
            if number % every == 0:
                client.optimizer.step()
                client.optimizer.zero_grad()


class FewTeachers(Training):
    def fit(self, client):
        for _ in range(4 if 11 <= client.number < 15 else 1):
            super().fit(client)


class Unfreezing(Training):
    def fit(self, client):
        client.model[:2].requires_grad_(client.version >= 6)
        super().fit(client)


class EveryFourthRound(Training):
    def batch_loss(self, client, x, y):
        views = 3 if client.version % 4 == 3 else 1
        return sum(client.loss(client.model(x + 0.01 * view), y) for view in range(views)) / views


class Contrasting(Training):
    def fit(self, client):
        before = [client.frozen_copy(client.state["model"])] if client.state else []
        for x, y in client.batches():
            out = client.model(x)
            client.step(client.loss(out, y) + sum(0.01 * out.dist(old(x)) for old in before))
        client.state["model"] = client.weights()


class HardSamples(Training):
    def batch_loss(self, client, x, y):
        with torch.no_grad():
            hard = client.model(x).argmax(1) != y
            hard[0] = True
        return super().batch_loss(client, x[hard], y[hard])


class Perturbing(flame.Algorithm):
    @torch.no_grad()
    def fit(self, client):
        for x, y in client.batches():
            for part in client.parameters.values():
                part.add_(torch.randn_like(part), alpha=1e-4)
            client.log(loss=client.loss(client.model(x), y))


ADAM = {"optimizer": "Adam", "lr": 1e-3}
CASES = {
    "device: depth by speed": (Points, DepthBySpeed()),
    "device: recomputing by memory": (Points, RecomputingByMemory(batch_size=32)),
    "client: accumulated gradients": (Points, AccumulatingByClient(**ADAM, steps=6)),
    "client: four train longer": (Points, FewTeachers()),
    "round: unfreezing": (Points, Unfreezing()),
    "round: three views in each fourth": (Points, EveryFourthRound()),
    "round: contrast with the last model": (Points, Contrasting()),
    "data: only hard samples": (Points, HardSamples()),
    "data: two of twelve experts": (Experts, flame.FedAvg(**ADAM)),
    "data: early exits": (EarlyExits, flame.FedAvg()),
    "data: padded texts": (Texts, flame.FedAvg(**ADAM)),
    "data: forward passes on texts": (Texts, Perturbing()),
}
