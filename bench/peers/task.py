"""The workloads as a task of flame."""

import torch
from torch import Tensor, nn

import flame
from bench.peers.work import WORKLOADS


class Benchmark(flame.Task):
    """The model and data of a workload."""

    workload: str

    def model(self) -> nn.Module:
        return WORKLOADS[self.workload].model()

    def train(self) -> tuple[Tensor, ...]:
        work = WORKLOADS[self.workload]
        return tuple(map(torch.cat, zip(*map(work.rows, range(work.clients)), strict=True)))

    def clients(self, count: int) -> list[range]:
        size = WORKLOADS[self.workload].batch[0]
        return [range(client * size, (client + 1) * size) for client in range(count)]

    def test(self) -> tuple[Tensor, ...]:
        """The batch of one more client. Only the last model is scored."""
        work = WORKLOADS[self.workload]
        return work.rows(work.clients)
