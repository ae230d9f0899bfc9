"""Small models and data sets, and the warnings that a task gives."""

import torch
from torch import nn
from torch.nn.utils.rnn import pad_sequence

from flame.system.warning import Refusal
from tests.tasks.pytorch import workloads
from tests.tasks.pytorch.tasks import task


class Mlp(workloads.Workload):
    def model(self):
        return nn.Sequential(nn.Linear(5, 8), nn.BatchNorm1d(8), nn.Tanh(), nn.Linear(8, 3))

    def sample(self, row):
        return torch.randn(5) + row % 3, row % 3


DRAW = torch.Generator().manual_seed(1)
WORDS = [torch.randint(1, 7, (3 + row % 5,), generator=DRAW) for row in range(80)]
SEVENS = {"eval": {"batch_size": 7}}


def padded(samples):
    words = pad_sequence(samples, batch_first=True)
    return words[:, :-1], words[:, 1:]


def sentences(**parts):
    usual = {"train": lambda: WORDS[:40], "test": lambda: WORDS[40:], "collate": padded}
    return task(**usual | {"model": lambda: nn.Embedding(7, 9)} | parts)


def warned(made):
    return " ".join(text for text in map(str, made.task.warnings()) if "compared rows" not in text)


def refused(made):
    """Return what would keep a new run from starting."""
    return " ".join(str(text) for text in made.task.warnings() if isinstance(text, Refusal))
