"""FedAvg in a plain loop and in pfl. Each returns the seconds of its rounds.

Data and weights stay on the device, nothing waits for it within a round, and AdamW is fused.
"""

from collections.abc import Iterable
from itertools import cycle, pairwise
from time import perf_counter
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn.functional import cross_entropy

from bench.speed.gpu.workloads import CLIENTS, TEST_ROWS, WORKLOADS, drawn

DEVICE = "cuda" if torch.cuda.is_available() else "cpu"


def _optimizer(name: str, parameters: Iterable[Tensor]) -> Any:
    options = {**WORKLOADS[name].optimizer, "lr": WORKLOADS[name].lr}
    kind = options.pop("type")
    fused = {"fused": True} if kind == "AdamW" else {}
    return getattr(torch.optim, kind)(parameters, **options, **fused)


def _trained(model: nn.Module) -> list[Tensor]:
    return [each for each in model.parameters() if each.requires_grad]


def plain(name: str, rounds: int, *, evaluates: bool = False) -> list[float]:
    work, ends = WORKLOADS[name], [perf_counter()]
    model = work.model().to(DEVICE)
    x, y = (each.to(DEVICE) for each in drawn(name, CLIENTS * work.rows))
    test = [each.to(DEVICE).split(1000) for each in drawn(name, TEST_ROWS)] if evaluates else []
    own = [each.data for each in (*_trained(model), *model.buffers()) if each.is_floating_point()]
    theta, clients = [each.clone() for each in own], cycle(range(CLIENTS))
    for _ in range(rounds):
        total = [torch.zeros_like(each) for each in theta]
        model.train()
        for _, client in zip(range(work.cohort), clients, strict=False):
            torch._foreach_copy_(own, theta)
            optimizer = _optimizer(name, _trained(model))
            order = torch.cat([torch.randperm(work.rows) for _ in range(work.epochs)])
            for rows in (
                (order + client * work.rows).to(DEVICE, non_blocking=True).split(work.batch)
            ):
                optimizer.zero_grad()
                cross_entropy(model(x[rows]), y[rows]).backward()
                optimizer.step()
            torch._foreach_add_(total, own)
        theta = [*torch._foreach_div(total, work.cohort)]
        if test:
            torch._foreach_copy_(own, theta)
            _evaluate(model.eval(), zip(*test, strict=True))
        theta[0].sum().item()
        ends.append(perf_counter())
    return [later - earlier for earlier, later in pairwise(ends)]


@torch.no_grad()
def _evaluate(model: nn.Module, batches: Iterable[Any]) -> list[float]:
    sums = torch.zeros(2, device=DEVICE)
    for x, y in batches:
        logits = model(x)
        sums += torch.stack([cross_entropy(logits, y), (logits.argmax(1) == y).float().mean()])
    return sums.tolist()


def in_pfl(name: str, rounds: int) -> list[float]:
    from pfl.aggregate.simulate import SimulatedBackend
    from pfl.algorithm import FederatedAveraging, NNAlgorithmParams
    from pfl.callback.base import TrainingProcessCallback
    from pfl.data.dataset import Dataset
    from pfl.data.federated_dataset import FederatedDataset
    from pfl.hyperparam import NNTrainHyperParams
    from pfl.metrics import Metrics
    from pfl.model.pytorch import PyTorchModel

    work, ends = WORKLOADS[name], [perf_counter()]
    model: Any = work.model().to(DEVICE)
    x, y = (each.to(DEVICE).split(work.rows) for each in drawn(name, CLIENTS * work.rows))
    model.loss, model.metrics = lambda x, y: cross_entropy(model.train()(x), y), lambda x, y: {}

    class Timer(TrainingProcessCallback):
        def after_central_iteration(self, *arguments: Any, **named: Any) -> Any:
            torch.zeros(1, device=DEVICE).item()
            ends.append(perf_counter())
            return False, Metrics()

    def dataset(client: int) -> Any:
        return Dataset((x[client], y[client]), user_id=str(client))

    clients = FederatedDataset(dataset, cycle(range(CLIENTS)).__next__)
    server = torch.optim.SGD(_trained(model), lr=1.0)
    FederatedAveraging().run(
        NNAlgorithmParams(
            central_num_iterations=rounds,
            evaluation_frequency=rounds,
            train_cohort_size=work.cohort,
            val_cohort_size=None,
        ),
        SimulatedBackend(training_data=clients, val_data=clients),
        PyTorchModel(model, lambda parameters, lr: _optimizer(name, parameters), server),
        NNTrainHyperParams(
            local_learning_rate=work.lr, local_num_epochs=work.epochs, local_batch_size=work.batch
        ),
        callbacks=[Timer()],
        send_metrics_to_platform=False,
    )
    return [later - earlier for earlier, later in pairwise(ends)]
