"""The task: a small network that reads handwritten digits, which come with scikit-learn."""

import numpy as np
from sklearn.datasets import load_digits
from torch import nn

import flame


class Digits(flame.Task):
    """hidden: width of the hidden layer. An experiment can set it: `task: {..., hidden: 64}`."""

    hidden: int = 32

    def model(self) -> nn.Module:
        """The network."""
        return nn.Sequential(nn.Linear(64, self.hidden), nn.ReLU(), nn.Linear(self.hidden, 10))

    def train(self) -> tuple[np.ndarray, np.ndarray]:
        """Inputs and labels, which flame divides among the clients."""
        x, y = load_digits(return_X_y=True)
        return np.asarray(x[:1500]) / 16, np.asarray(y[:1500])

    def test(self) -> tuple[np.ndarray, np.ndarray]:
        """What the accuracy is measured on."""
        x, y = load_digits(return_X_y=True)
        return np.asarray(x[1500:]) / 16, np.asarray(y[1500:])
