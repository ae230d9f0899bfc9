"""The workloads as conditions of flame, with its defaults wherever the work leaves a choice."""

from typing import Any

import numpy as np
from torch import Tensor, nn

import flame
from bench.peers.many.work import LR, POPULATIONS, Population, points, shared_file


class ManyClients(flame.Task):
    """The model and data of a workload."""

    workload: str

    def model(self) -> nn.Module:
        return POPULATIONS[self.workload].model()

    def train(self) -> tuple[Any, ...]:
        work = POPULATIONS[self.workload]
        return *work.data, _owners(work)

    def test(self) -> tuple[Tensor, ...]:
        """Only the last model is scored."""
        return POPULATIONS[self.workload].draw(64)


class SameSizes(ManyClients):
    """Clients of these sizes, and so of these times, with next to nothing to compute."""

    def model(self) -> nn.Module:
        return nn.Linear(1, 10)

    def train(self) -> tuple[Any, ...]:
        work = POPULATIONS[self.workload]
        return *points(1, int(work.sizes.sum())), _owners(work)

    def test(self) -> tuple[Tensor, ...]:
        return points(1, 1)[0] + 1, points(1, 1)[1]


def _owners(work: Population) -> dict[str, Any]:
    return {"owner": np.repeat(np.arange(work.clients), work.sizes)}


def condition_of(name: str, rounds: int, task: type[ManyClients] = ManyClients) -> flame.Condition:
    work = POPULATIONS[name]
    phones = {"trace": "file", "path": str(shared_file("phones.json")), "reuse": True}
    absences = {"availability": phones, "awareness": "oracular", "delays": {"lognormal": {}}}
    return flame.Condition(
        baseline=work.baseline,
        task=task(workload=name),
        method={"lr": LR, "epochs": 1, "batch_size": work.batch},
        partition={"type": "column", "by": "owner"},
        clients=work.clients,
        buffer_size=work.cohort,
        concurrency=work.at_work or work.cohort,
        eval={"every": 0},
        stop={"rounds": rounds},
        **(absences if work.at_work else {}),
    )
