"""Ten clients of unequal sizes and a small network, in plain torch.

Each client has one sample many times over. So the order of batches changes nothing, and another
implementation needn't shuffle as flame does.
"""

from dataclasses import dataclass

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn
from torch.nn.utils import parameters_to_vector, vector_to_parameters

Weights = NDArray[np.float64]

SIZES = (10, 20, 30, 50, 80, 10, 40, 120, 20, 60)
BATCH = 10
_generator = np.random.default_rng(0)
X = _generator.normal(size=(len(SIZES), 4)).astype("float32")
Y = np.arange(len(SIZES)) % 3


@dataclass(frozen=True)
class Update:
    """One accepted update. version, bin: what it worked on. seed: of its random directions."""

    client: int
    version: int
    bin: int
    seed: int


Cycles = list[list[Update]]
"""The updates of each cycle of a run, in order. A reference takes nothing else from flame."""


def network() -> nn.Module:
    """Return the first model."""
    with torch.random.fork_rng():
        torch.manual_seed(3)
        return nn.Sequential(nn.Linear(4, 5), nn.LayerNorm(5), nn.Tanh(), nn.Linear(5, 3))


def losses(outputs: Tensor, y: Tensor) -> Tensor:
    """Return the cross-entropy of each sample."""
    return nn.functional.cross_entropy(outputs, y, reduction="none")


def weights_of(model: nn.Module) -> Weights:
    """Return all parameters as one vector."""
    return parameters_to_vector(model.parameters()).detach().double().numpy().copy()


_model = network().double()
FIRST = weights_of(_model)
TENSORS = np.repeat(range(6), [tensor.numel() for tensor in _model.parameters()])
"""For each weight, the number of its tensor."""
NORM, HEAD = np.isin(TENSORS, (2, 3)), np.isin(TENSORS, (4, 5))


def predict(weights: Weights, x: NDArray[np.float32]) -> Tensor:
    """Return the outputs in float64."""
    vector_to_parameters(torch.tensor(weights), _model.parameters())
    return _model(torch.tensor(x).double())


def loss_of(weights: Weights, client: int) -> Tensor:
    """Return the loss of any batch of a client."""
    return losses(predict(weights, X[[client]]), torch.tensor(Y[[client]]))[0]


def gradient_of(weights: Weights, client: int) -> Weights:
    """Return the gradient of that loss."""
    parts = torch.autograd.grad(loss_of(weights, client), [*_model.parameters()])
    return parameters_to_vector(parts).numpy()


def gap(found: Weights, reference: Weights) -> float:
    """Return the distance to the reference's model, over the distance that this has moved."""
    return float(np.linalg.norm(found - reference) / np.linalg.norm(reference - FIRST))
