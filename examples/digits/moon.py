"""MOON (Li et al., CVPR 2021): features stay near the server's, away from the client's last."""

import torch
from torch.nn.functional import cosine_similarity

import flame


class Moon(flame.Algorithm):
    """For an `nn.Sequential`, whose last layer classifies the features of the others."""

    mu: float = 1.0
    temperature: float = 0.5
    forward_passes = 3

    def fit(self, client):
        model = client.model
        shared, last = client.frozen_copy(), client.frozen_copy(client.state.get("last"))
        for x, y in client.batches():
            z = model[:-1](x)
            near = torch.stack([cosine_similarity(z, each[:-1](x)) for each in (shared, last)], 1)
            contrast = -(near / self.temperature).log_softmax(1)[:, 0].mean()
            client.step(client.loss(model[-1](z), y) + self.mu * contrast)
            client.log(contrast=contrast)
        client.state["last"] = model.state_dict()
