"""Measures a large `server.state`, of which each commit changes two rows.

    python -m bench.speed.server_state [COMMITS]

CA2FL keeps the last change of each of 200 clients, for a model with 120 000 weights: 96 MB. Each
commit takes two updates. `ca2fl` averages the whole cache in each commit, `rows` keeps that mean up
to date, and `fedbuff` has no state. The figures are the medians of three runs in one process.
"""

import sys
import tempfile
from pathlib import Path
from statistics import median
from time import process_time
from typing import Any

import torch
from torch import nn

import flame


class Wide(flame.Task):
    def model(self) -> nn.Module:
        return nn.Sequential(nn.Linear(290, 400), nn.ReLU(), nn.Linear(400, 10))

    def train(self) -> tuple[torch.Tensor, torch.Tensor]:
        return torch.randn(2000, 290), torch.arange(2000) % 10

    def test(self) -> tuple[torch.Tensor, torch.Tensor]:
        return torch.rand(8, 290), torch.arange(8)


class Stateless(flame.Algorithm):
    pass


class Ca2fl(flame.Algorithm):
    keeps_mean: bool = False

    def start(self, server: Any) -> None:
        for name, weight in server.weights.items():
            server.state[name] = weight.new_zeros(server.clients, *weight.shape)
            server.state[f"mean {name}"] = torch.zeros_like(weight)

    def combine(self, server: Any, replies: Any) -> None:
        for name, weight in server.weights.items():
            cache, mean = server.state[name], server.state[f"mean {name}"]
            weight.add_(mean if self.keeps_mean else cache.mean(0))
            for reply in replies:
                news = reply[name] - reply.message[name] - cache[reply.client]
                weight.add_(news / len(replies))
                mean += news / server.clients
                cache[reply.client] += news


def measure(method: flame.Algorithm, commits: int) -> tuple[float, int]:
    """Return the CPU seconds of a run, and the bytes of its stored tensors."""
    sizes = {"trainers": 200, "goal": 2, "concurrency": 10, "loop": "async"}
    condition = flame.Condition(task=Wide(), method=method, stop={"rounds": commits}, **sizes)
    with tempfile.TemporaryDirectory() as runs:
        started = process_time()
        run = flame.run(condition, runs=runs)
        assert run.verdict == "COMPLETED", run.reason
        stored = sum(file.stat().st_size for file in Path(runs).glob("*/blobs/*"))
        return process_time() - started, stored


def main(commits: str = "20") -> None:
    measure(Stateless(), 1)  # the first run imports for seconds
    methods = {"fedbuff": Stateless(), "ca2fl": Ca2fl(), "rows": Ca2fl(keeps_mean=True)}
    for name, method in methods.items():
        seconds, stored = zip(*(measure(method, int(commits)) for _ in range(3)), strict=True)
        spread = f"({min(seconds):.2f} to {max(seconds):.2f})"
        print(f"{name:<8} {median(seconds):5.2f} CPU s {spread}  {stored[0] / 1e6:4.0f} MB stored")


if __name__ == "__main__":
    main(*sys.argv[1:])
