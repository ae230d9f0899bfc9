"""DP-SGD by Opacus (https://opacus.ai) in each client, which protects single samples."""

import torch
from opacus import PrivacyEngine
from torch.utils.data import DataLoader, TensorDataset

import flame


class DpSgd(flame.Algorithm):
    noise_multiplier: float = 1.0
    clip: float = 1.0  # the largest norm of one sample's gradient
    target_delta: float = 1e-5

    def fit(self, client):
        # Opacus draws its own batches, by Poisson sampling, from the samples of one epoch.
        samples = TensorDataset(*map(torch.cat, zip(*client.batches(), strict=True)))
        if len(samples) != client.samples:
            raise ValueError("epsilon is right only for one whole epoch; set `epochs: 1`")
        engine = PrivacyEngine(accountant="rdp")
        engine.accountant.history = client.state.get("history", [])
        model, optimizer, loader = engine.make_private(
            module=client.model,
            optimizer=client.optimizer,
            data_loader=DataLoader(samples, self.batch_size),
            noise_multiplier=self.noise_multiplier,
            max_grad_norm=self.clip,
        )
        for x, y in loader:
            optimizer.zero_grad()
            loss = client.loss(model(x), y)
            loss.backward()
            optimizer.step()
            client.log(loss=loss.nan_to_num())  # a batch may be empty
        model.to_standard_module()  # removes the hooks, as the next client gets the same module
        client.state["history"] = engine.accountant.history
        client.log(epsilon=engine.get_epsilon(self.target_delta))
