"""The method: FedAvg whose clients clip their gradients."""

from pydantic import PositiveFloat
from torch.nn.utils import clip_grad_norm_

import flame


class Clipped(flame.Algorithm):
    """longest: the norm that a gradient is cut down to.

    Override `send` to choose what each client gets, and `combine` for the server's step.
    """

    longest: PositiveFloat = 1.0

    def fit(self, client):
        """Train on one client's samples, and return its reply."""
        for x, y in client.batches():
            loss = client.loss(client.model(x), y)
            client.optimizer.zero_grad()
            loss.backward()
            norm = clip_grad_norm_(client.model.parameters(), self.longest)
            client.optimizer.step()
            client.log(loss=loss, gradient_norm=norm)
        return client.weights()
