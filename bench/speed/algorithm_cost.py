"""Compares `flame.Algorithm` with its defaults and `flame.FedAvg`: model, CPU time and memory.

    python -m bench.speed.algorithm_cost [REPEATS]

A perceptron has 11 million parameters. In each of three rounds, ten clients take two steps. Each
run has a process of its own, and the two methods take turns.
"""

import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from statistics import median
from time import process_time
from typing import NamedTuple

import torch
from torch import nn

import flame
from flame.system.allocation import peak_memory


class Perceptron(flame.Task):
    def model(self) -> nn.Module:
        hidden = [nn.Linear(3072, 2176), nn.ReLU(), nn.Linear(2176, 2048), nn.ReLU()]
        return nn.Sequential(*hidden, nn.Linear(2048, 10))

    def train(self) -> tuple[torch.Tensor, torch.Tensor]:
        return torch.randn(640, 3072), torch.arange(640) % 10

    def test(self) -> tuple[torch.Tensor, torch.Tensor]:
        return torch.rand(8, 3072), torch.arange(8)


class Measured(NamedTuple):
    cpu_s: float
    memory: int
    weights: bytes


def measure(method: str) -> Measured:
    condition = flame.Condition(
        task="bench.speed.algorithm_cost:Perceptron",
        method={"type": method, "batch_size": 32},
        stop={"rounds": 3},
    )
    torch.optim.SGD([nn.Parameter(torch.zeros(1))])  # the first optimizer imports for a second
    with tempfile.TemporaryDirectory() as runs:
        started = process_time()
        run = flame.run(condition, runs=runs)
        assert run.verdict == "COMPLETED", run.reason
        cpu_s, memory = process_time() - started, peak_memory()
        weights = nn.utils.parameters_to_vector(run.model().parameters())
    return Measured(cpu_s, memory, weights.detach().numpy().tobytes())


def main(repeats: str = "3") -> None:
    times, memories, gaps = [], [], []
    with ProcessPoolExecutor(1, get_context("spawn"), max_tasks_per_child=1) as processes:
        for _ in range(int(repeats)):
            fedavg, algorithm = processes.map(measure, ["local_sgd", "algorithm"])
            times.append(algorithm.cpu_s / fedavg.cpu_s)
            memories.append(algorithm.memory / fedavg.memory)
            one, other = (
                torch.frombuffer(bytearray(done.weights), dtype=torch.float32)
                for done in (fedavg, algorithm)
            )
            gaps.append(float((one - other).abs().max()))
            for name, done in (("FedAvg", fedavg), ("Algorithm", algorithm)):
                print(
                    f"{name:<10} {done.cpu_s:5.2f} CPU s  {done.memory / 1e6:5.0f} MB", flush=True
                )
    for name, ratios in (("CPU time", times), ("memory", memories)):
        print(f"{name}: {median(ratios):.2f} of FedAvg's ({min(ratios):.2f} to {max(ratios):.2f})")
    print(f"largest difference of a weight: {max(gaps):.1e}")


if __name__ == "__main__":
    main(*sys.argv[1:])
