"""FedKSeed (https://arxiv.org/abs/2312.06353): all steps follow K random directions."""

import torch

import flame
from flame.examples.algorithms.directions import move, refuse_unused_settings


class FedKSeed(flame.Algorithm):
    seeds: int = 4096  # K
    steps: int = 200
    eps: float = 5e-4
    replay_cost: float | None = None  # on `hardware`, the time of one move as a share of a step's
    forward_passes, backward_passes = 2, 0

    def start(self, server):  # the first seed, and how far the model has moved along each direction
        refuse_unused_settings(self)
        server.state = {"seed": server.seed * self.seeds, "totals": torch.zeros(self.seeds)}
        if self.replay_cost is None and server.profile(0).device:  # 0.25 if all weights train
            trained = sum(map(torch.numel, server.parameters.values()))
            server.state["cost"] = trained / sum(map(torch.numel, server.model().parameters())) / 4

    def send(self, server, client):  # for each step, the reply has a direction and a distance
        sent = dict(server.state)
        cost = float(sent.pop("cost", self.replay_cost)) if server.profile(client).device else 0
        work = 1 + cost * int(sent["totals"].count_nonzero()) / self.steps
        return flame.Message(sent, work, self.steps, 8 * self.steps, scales_flops=False)

    @torch.no_grad()
    def fit(self, client):
        client.model.eval()  # dropout would differ between the two passes
        first, moves = int(client.received["seed"]), []
        move(client.parameters, first, client.received["totals"].tolist())
        picks = torch.randint(self.seeds, (self.steps,))
        for seed, (x, y) in zip(first + picks, client.batches(), strict=True):
            move(client.parameters, seed, [self.eps])
            ahead = client.loss(client.outputs(x, y), y).item()
            move(client.parameters, seed, [-2 * self.eps])
            behind = client.loss(client.outputs(x, y), y).item()
            moves.append(-self.lr * (ahead - behind) / (2 * self.eps))
            move(client.parameters, seed, [self.eps + moves[-1]])
            client.log(loss=ahead)
        return {"picks": picks.int(), "moves": moves}

    def combine(self, server, replies):
        change = torch.zeros_like(server.state["totals"])
        total = sum(reply.share for reply in replies)
        for reply in replies:
            change.index_add_(0, reply["picks"], reply["moves"] * reply.rate * reply.share / total)
        server.state["totals"] += change
        move(server.parameters, server.state["seed"], change.tolist())
