"""Times a training step and an evaluation with `kernels: fused`, over torch's own kernels.

    python -m bench.speed.fused

For AVX2, set NUMBA_CPU_FEATURES=+avx2,+fma, NUMBA_CPU_NAME=haswell, ATEN_CPU_CAPABILITY=avx2
and ONEDNN_MAX_CPU_ISA=AVX2.
"""

from copy import deepcopy
from statistics import median
from time import process_time

import torch
from torch import nn

from flame import networks
from flame.system.malloc_settings import keep_freed_memory
from flame.tasks.kernels.conv_pool_fusion import fuse
from flame.tasks.pytorch.model import as_pictures

BATCH, TURNS = 32, 9


def fedavg_cnn() -> nn.Module:
    return nn.Sequential(
        *(nn.Conv2d(1, 32, 5, padding=2), nn.ReLU(), nn.MaxPool2d(2)),
        *(nn.Conv2d(32, 64, 5, padding=2), nn.ReLU(), nn.MaxPool2d(2)),
        *(nn.Flatten(), nn.Linear(64 * 49, 512), nn.ReLU(), nn.Linear(512, 10)),
    )


def seconds(model: nn.Module, x: torch.Tensor, trains: bool) -> float:
    optimizer, began = torch.optim.SGD(model.parameters(), 1e-4), process_time()
    with torch.set_grad_enabled(trains):
        for _ in range(3):
            loss = nn.functional.cross_entropy(model.train(trains)(x), torch.arange(BATCH) % 10)
            if trains:
                optimizer.zero_grad()
                loss.backward()
                optimizer.step()
    return process_time() - began


def row(plain: nn.Module, shape: tuple[int, ...]) -> str:
    x, fused = as_pictures(torch.randn(BATCH, *shape), None, channels_last=True), deepcopy(plain)
    if not (count := fuse(fused, lambda: fused(x[:2]))):
        return "0 | the same code | the same code"
    step, evaluation = (
        median(seconds(fused, x, trains) / seconds(plain, x, trains) for _ in range(TURNS))
        for trains in (True, False)
    )
    return f"{count} | {step:.2f} | {evaluation:.2f}"


def main() -> None:
    torch.set_num_threads(1)
    keep_freed_memory()
    grey, colour = (1, 28, 28), (3, 32, 32)
    print("| network | fused layers | step | evaluation |\n|---|---|---|---|")
    for name, model, shape in (
        ("`cnn`, grey", networks.cnn(*grey, 10), grey),
        ("`cnn`, colour", networks.cnn(*colour, 10), colour),
        ("`femnist_cnn`", networks.femnist_cnn(*grey, 62), grey),
        ("the CNN of FedAvg's paper", fedavg_cnn(), grey),
        ("`resnet20`", networks.resnet20(3, 10), colour),
        ("`resnet18`", networks.resnet18(3, 10), colour),
    ):
        print(f"| {name} | {row(model, shape)} |", flush=True)


if __name__ == "__main__":
    main()
