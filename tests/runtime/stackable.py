"""A task whose clients can be computed together."""

from typing import Any

import numpy as np
from torch import nn

import flame


class Centred(nn.Module):
    def forward(self, x: Any) -> Any:
        return x - x.mean(0)


class Mlp(flame.Task):
    """Samples of a random linear map. uneven: the clients have 3, 4, 5, ... samples."""

    dropout: float = 0.0
    norm: bool = False
    uneven: bool = False
    centred: bool = False
    unlabelled: bool = False

    def model(self) -> nn.Module:
        norm = nn.BatchNorm1d(8) if self.norm else Centred() if self.centred else nn.Identity()
        return nn.Sequential(
            nn.Linear(6, 8), norm, nn.ReLU(), nn.Dropout(self.dropout), nn.Linear(8, 3)
        )

    def _draw(self, seed: int) -> Any:
        x = np.random.default_rng(seed).normal(size=(120, 6)).astype("float32")
        y = (x @ np.arange(18.0).reshape(6, 3) % 7).argmax(1)
        return x, np.where(x[:, 0] > 1, -100, y) if self.unlabelled else y

    def train(self) -> Any:
        return self._draw(0)

    def test(self) -> Any:
        return self._draw(1)

    def clients(self, count: int) -> Any:
        if not self.uneven:
            return None
        ends = np.cumsum(np.arange(3, 3 + count))
        return np.split(np.arange(ends[-1]), ends[:-1])
