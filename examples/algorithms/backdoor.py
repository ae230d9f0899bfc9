"""A backdoor by model replacement (https://arxiv.org/abs/1807.00459), against FedAvg.

Attackers mark half of each batch, give it the label `target`, and scale their change. The curve's
`success` is the share of marked test samples of other classes that the model takes for `target`.
The task's inputs must be floats.
"""

import torch

import flame


def marked(x):
    """Return a copy with the trigger: the first three values of each sample are 1."""
    return x.flatten(1).index_fill(1, torch.arange(3, device=x.device), 1.0).view(x.shape)


class Backdoor(flame.Algorithm):
    attackers: tuple[int, ...] = (0,)
    target: int = 0
    boost: float = 1.0  # the inverse of an attacker's share of the mean replaces the model
    lower_is_better = ("success",)  # as a defender sees it

    def fit(self, client):
        if client.number not in self.attackers:
            return super().fit(client)
        start = client.weights()
        for x, y in client.batches():
            half = len(y) // 2
            inputs = torch.cat([marked(x[:half]), x[half:]])
            labels = torch.cat([torch.full_like(y[:half], self.target), y[half:]])
            client.step(client.loss(client.outputs(inputs, labels), labels))
        client.load({key: start[key].lerp(w, self.boost) for key, w in client.parameters.items()})
        return client.weights()

    @torch.no_grad()
    def evaluate(self, server):
        x, y = map(torch.cat, zip(*server.batches(), strict=True))
        predicted = server.model()(marked(x[y != self.target])).argmax(1)
        return {"success": (predicted == self.target).float().mean()}
