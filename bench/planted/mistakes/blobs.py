"""A small MLP on ten seeded Gaussian blobs."""

import numpy as np
from torch import nn

import flame

_rng = np.random.default_rng(0)
Y = _rng.integers(10, size=640)
X = (_rng.normal(size=(10, 16))[Y] + _rng.normal(size=(640, 16))).astype("float32")


class Blobs(flame.Task):
    def model(self):
        return nn.Sequential(nn.Linear(16, 32), nn.ReLU(), nn.Linear(32, 10))

    def train(self):
        return X[:512].copy(), Y[:512].copy()

    def test(self):
        return X[512:].copy(), Y[512:].copy()
