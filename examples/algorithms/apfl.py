"""APFL (https://arxiv.org/abs/2003.13461): a client uses the weights alpha v + (1 - alpha) w.

v and alpha step down the loss of the mixture, from before w's step. Both v and w use `optimizer`
and `max_grad_norm`, and alpha takes plain steps. The authors' code mixes outputs, after w's step,
and moves alpha once a round, with a decay. PFLlib trains v on its own loss. Here alpha stays
between 0 and 1, v begins as its client's first model, and the mixture has its own buffers.
"""

import torch
from pydantic import Field

import flame


class Apfl(flame.Algorithm):
    alpha: float = Field(0.5, ge=0, le=1)  # at the start
    adapts: bool = True
    personal = True

    def send(self, server, client):
        return flame.Message(server.weights, work=2)

    def fit(self, client):
        live, w = client.parameters, client.weights()
        alpha = client.state.get("alpha", self.alpha)
        v = client.state.get("v") or client.weights()
        own = [v[name] for name in live]
        client.optimizer.add_param_group({"params": own})  # a step moves what has a gradient
        for x, y in client.batches():
            client.load(v | {name: w[name].lerp(v[name], alpha) for name in live})
            client.optimizer.zero_grad()
            loss = client.loss(client.outputs(x, y), y)
            g = torch.autograd.grad(loss, [*live.values()], materialize_grads=True)
            g = dict(zip(live, g, strict=True))
            slope = sum(((v[name] - w[name]) * g[name]).sum() for name in live)
            v |= {name: each for name, each in client.weights().items() if name not in live}
            for name in live:
                v[name].grad = alpha * g[name].to_dense()
            if self.max_grad_norm:
                torch.nn.utils.clip_grad_norm_(own, self.max_grad_norm)
            client.optimizer.step()
            if self.adapts:
                alpha = min(max(alpha - self.lr * float(slope), 0.0), 1.0)
            client.load(w)
            client.step(client.loss(client.outputs(x, y), y))
            w = client.weights()
        client.state = {"v": v, "alpha": alpha}
        client.log(alpha=alpha)
        client.load(v | {name: w[name].lerp(v[name], alpha) for name in live})
        return w
