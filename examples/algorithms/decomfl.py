"""DeComFL (https://arxiv.org/abs/2405.15861): clients share directions, and only scalars travel."""

import torch

import flame
from flame.examples.algorithms.directions import move, refuse_late, refuse_unused_settings


class DeComFl(flame.Algorithm):
    steps: int = 1
    probes: int = 10
    eps: float = 1e-3
    replay_cost: float = 0.27  # on `hardware`, the time of one move as a share of a probe's
    forward_passes, backward_passes = property(lambda self: 1 + self.probes), 0

    def start(self, server):  # the distances along all directions so far; how many each client has
        refuse_unused_settings(self)
        server.state = {"moves": torch.zeros(0), "known": torch.zeros(server.clients, dtype=int)}

    def send(self, server, client):
        moves, known = server.state["moves"], server.state["known"][client]
        message = {"missed": moves[known:], "seed": 10**6 * server.seed + len(moves)}
        probes, replayed = self.steps * self.probes, len(message["missed"])
        work = 1 + self.replay_cost * replayed / probes if server.profile(client).device else 1
        return flame.Message(message, work, self.steps, 4 * probes, scales_flops=False)

    @torch.no_grad()
    def fit(self, client):
        client.model.eval()  # dropout would differ between the passes
        missed, first = client.received["missed"].tolist(), int(client.received["seed"])
        client.state = kept = client.state or client.weights()  # the one snapshot, never in 16 bits
        move({name: kept[name] for name in client.parameters}, first - len(missed), missed)
        client.load(kept)
        moves = torch.zeros(self.steps, self.probes)
        for step, (x, y) in enumerate(client.batches()):
            seed, loss = first + step * self.probes, client.loss(client.outputs(x, y), y)
            for probe in range(self.probes):
                move(client.parameters, seed + probe, [self.eps])
                slope = (client.loss(client.outputs(x, y), y) - loss) / self.eps
                move(client.parameters, seed + probe, [-self.eps])
                moves[step, probe] = -self.lr * slope / self.probes
            move(client.parameters, seed, moves[step].tolist())
            client.log(loss=loss)
        return {"moves": moves.flatten()}

    def combine(self, server, replies):
        refuse_late("DeComFL", server, replies)
        server.state["known"][[reply.client for reply in replies]] = len(server.state["moves"])
        server.state["moves"] = torch.cat([server.state["moves"], server.mean(replies)["moves"]])
        move(server.parameters, replies[0].message["seed"], server.mean(replies)["moves"].tolist())
