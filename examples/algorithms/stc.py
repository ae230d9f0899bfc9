"""Sparse ternary compression (https://arxiv.org/abs/1903.02891), with errors kept on both sides."""

from math import ceil, floor, log, log2

import torch

import flame


class SparseTernary(flame.Algorithm):
    p: float = 0.01  # the share of each tensor's entries that travels

    def size(self, tensors):  # a sign and a Golomb-coded position for each entry, and one float
        b = max(0, 1 + floor(log2(log((5**0.5 - 1) / 2) / log(1 - self.p))))
        bits = 1 + b + 1 / (1 - (1 - self.p) ** 2**b)
        return ceil(sum(32 + bits * max(1, int(self.p * t.numel())) for t in tensors.values()) / 8)

    def compress(self, name, change, errors):
        whole = (change + errors.get(name, 0)).flatten()
        top = whole.abs().topk(max(1, int(self.p * len(whole))))
        sent = torch.zeros_like(whole).index_fill(0, top.indices, top.values.mean()) * whole.sign()
        errors[name] = (whole - sent).view_as(change)
        return sent.view_as(change)

    def send(self, server, client):  # the steps that the client has missed, or else the model
        size, whole = self.size(server.parameters), sum(t.nbytes for t in server.weights.values())
        missed, server.notes[client] = server.version - server.notes.get(client, 0), server.version
        return flame.Message(
            server.weights, reply_bytes=size, coded_bytes=min(missed * size, whole)
        )

    def fit(self, client):
        trained = super().fit(client)
        changes = {name: trained[name] - client.received[name] for name in client.parameters}
        reply = {f"{n}.step": self.compress(n, each, client.state) for n, each in changes.items()}
        return flame.Message(reply, coded_bytes=self.size(reply))

    def combine(self, server, replies):
        for name, mean in server.mean(replies).items():
            server.weights[name.removesuffix(".step")] += self.compress(name, mean, server.state)
