"""pfl's algorithms, clients included. They run in pfl's own environment.

The process reads [[algorithm, clients of each round], ...] as JSON, and prints the final weights.
"""

import json
import sys
from contextlib import nullcontext, redirect_stdout
from itertools import chain
from typing import Any
from unittest.mock import patch

import torch
from pfl.aggregate.simulate import SimulatedBackend
from pfl.aggregate.weighting import WeightByDatapoints, WeightByUser
from pfl.algorithm.base import NNAlgorithmParams
from pfl.algorithm.federated_averaging import FederatedAveraging
from pfl.algorithm.fedprox import FedProx, FedProxParams
from pfl.algorithm.scaffold import SCAFFOLD, SCAFFOLDParams
from pfl.data.dataset import Dataset
from pfl.data.federated_dataset import FederatedDataset
from pfl.data.user_state import InMemoryUserStateStorage
from pfl.hyperparam.base import NNTrainHyperParams
from pfl.internal.bridge.pytorch.scaffold import PyTorchSCAFFOLDBridge
from pfl.model.pytorch import PyTorchModel
from torch import Tensor, nn

from bench.references.conformance.plain import EPOCHS, LR
from bench.references.conformance.work import BATCH, SIZES, X, Y, losses, network, weights_of


class Network(nn.Module):
    """The model with the loss that pfl asks for."""

    def __init__(self) -> None:
        super().__init__()
        self.layers = network()

    def loss(self, x: Tensor, y: Tensor, is_eval: bool = False) -> Tensor:
        """Return the mean loss of a batch."""
        return losses(self.layers(x), y).mean()

    def metrics(self, x: Tensor, y: Tensor, is_eval: bool = False) -> dict[str, Any]:
        """Return nothing: these runs don't evaluate."""
        return {}


def _dataset(client: int) -> Dataset:
    rows = [client] * SIZES[client]
    return Dataset((torch.tensor(X[rows]), torch.tensor(Y[rows])), user_id=str(client))


def _turned_sign() -> Any:
    """pfl stores control variates as negative gradients, but adds c - c_i as if they weren't."""
    train = PyTorchSCAFFOLDBridge.do_control_variate_sgd

    def turned(*given: Any, local_c: Any, server_c: Any) -> None:
        train(*given, local_c=server_c, server_c=local_c)

    return patch.object(PyTorchSCAFFOLDBridge, "do_control_variate_sgd", staticmethod(turned))


def run(name: str, rounds: list[list[int]]) -> list[float]:
    """Return the final weights of an algorithm."""
    model, order = Network(), chain.from_iterable(rounds)
    sizes = (len(rounds), len(rounds) + 1, len(rounds[0]), None)
    algorithm, parameters = FederatedAveraging(), NNAlgorithmParams(*sizes)
    weighting, server = WeightByDatapoints(), torch.optim.SGD(model.parameters(), lr=1.0)
    epochs, batch = (1, None) if name == "fedsgd" else (EPOCHS, BATCH)
    if name == "adam":
        server = torch.optim.Adam(model.parameters(), lr=0.1, betas=(0.9, 0.99), eps=1e-3)
    if name == "fedprox":
        algorithm, parameters = FedProx(), FedProxParams(*sizes, mu=0.1)
    if name.startswith("scaffold"):
        algorithm, weighting = SCAFFOLD(), WeightByUser()
        storage = InMemoryUserStateStorage()
        parameters = SCAFFOLDParams(*sizes, len(SIZES), False, storage)
    clients = FederatedDataset(_dataset, lambda: next(order))
    with _turned_sign() if "turned" in name else nullcontext(), redirect_stdout(sys.stderr):
        algorithm.run(
            parameters,
            SimulatedBackend(training_data=clients, val_data=clients, postprocessors=[weighting]),
            PyTorchModel(model, local_optimizer_create=torch.optim.SGD, central_optimizer=server),
            NNTrainHyperParams(
                local_learning_rate=LR, local_num_epochs=epochs, local_batch_size=batch
            ),
        )
    return weights_of(model).tolist()


if __name__ == "__main__":
    print(json.dumps([run(name, rounds) for name, rounds in json.load(sys.stdin)]))
