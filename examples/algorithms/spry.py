"""Spry (https://arxiv.org/abs/2405.15551): each client tunes a few layers by forward gradients."""

import torch
from torch.autograd import forward_ad
from torch.nn.attention import SDPBackend, sdpa_kernel

import flame


class Spry(flame.Algorithm):
    layer: int = 2  # neighbouring tensors that stay together, such as LoRA's A and B
    forward_passes, backward_passes = 3, 0

    def share_of(self, parameters, turn, turns):  # with few layers, several clients get each
        layers = [
            [*parameters][at : at + self.layer] for at in range(0, len(parameters), self.layer)
        ]
        return {
            name: parameters[name] for each in layers[turn % len(layers) :: turns] for name in each
        }

    def send(self, server, client):
        turn = server.cohort.index(client) if client in server.cohort else 0, server.goal
        size = sum(part.nbytes for part in self.share_of(server.parameters, *turn).values())
        return flame.Message(server.weights | {"turn": torch.tensor(turn)}, reply_bytes=size)

    @torch.no_grad()
    def fit(self, client):
        own = self.share_of(client.parameters, *client.received["turn"].tolist())
        caller = torch.nn.ModuleDict({"model": client.model})
        caller.forward = client.outputs  # which calls the model as the task does
        for x, y in client.batches():
            probe = {name: torch.randn_like(part) for name, part in own.items()}
            with forward_ad.dual_level(), sdpa_kernel(SDPBackend.MATH):  # the others lack tangents
                dual = {
                    f"model.{name}": forward_ad.make_dual(own[name], probe[name]) for name in own
                }
                outputs = torch.func.functional_call(caller, dual, (x, y))
                loss, slope = forward_ad.unpack_dual(client.loss(outputs, y))
            for name, part in own.items():
                part.grad = None if slope is None else slope * probe[name]
            if self.max_grad_norm:
                torch.nn.utils.clip_grad_norm_(own.values(), self.max_grad_norm)
            client.optimizer.step()
            client.log(loss=loss)
        return own

    def combine(self, server, replies):  # each layer's mean over the clients that have tuned it
        server.weights.update(server.mean(replies))
