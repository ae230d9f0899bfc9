"""Per-FedAvg (https://arxiv.org/abs/2002.07948): learns a model that one local step adapts.

This is the paper's first-order form, without the Hessian. The trial step is a plain one, and the
step that is kept uses `optimizer` and `max_grad_norm`. The two batches of an update come from
independent shuffles. The baseline `per_fedavg` is scored after one step of `fine_tune` at the rate
`lr`, on a training batch. Both passes move the statistics of a batch norm.
"""

import torch
from pydantic import PositiveFloat

import flame


class PerFedAvg(flame.Algorithm):
    lr: PositiveFloat = 0.01  # the paper's alpha
    outer_lr: PositiveFloat = 0.1  # its beta
    scheduled = ("outer_lr",)

    def send(self, server, client):
        return flame.Message(server.weights, work=2)

    def fit(self, client):
        weights, optimizer = client.parameters, client.optimizer
        optimizer.param_groups[0]["lr"] = self.outer_lr
        for (x, y), (next_x, next_y) in zip(client.batches(), client.batches(), strict=True):
            before = {name: weight.detach().clone() for name, weight in weights.items()}
            optimizer.zero_grad()
            loss = client.loss(client.outputs(x, y), y)
            loss.backward()
            client.log(loss=loss)
            for weight in weights.values():
                if weight.grad is not None:
                    weight.detach().sub_(weight.grad, alpha=self.lr)
            optimizer.zero_grad()
            client.loss(client.outputs(next_x, next_y), next_y).backward()
            client.load(before)
            if self.max_grad_norm:
                torch.nn.utils.clip_grad_norm_(weights.values(), self.max_grad_norm)
            optimizer.step()
