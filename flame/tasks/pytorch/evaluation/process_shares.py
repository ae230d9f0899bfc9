"""Evaluations that several processes share, with the bits of a single one.

Each process computes the outputs for some of the batches. One then goes over all outputs in the
usual order, and makes loss and metrics of them.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import torch
from numpy.typing import NDArray
from torch import nn

from flame.core.computations import Evaluated
from flame.core.tensor import Tensor
from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.evaluation import batch_loop
from flame.tasks.pytorch.task import TorchTask

Share = Sequence[tuple[NDArray[Any], NDArray[Any]]]
"""Outputs and labels of some batches."""


class SharingTask(TorchTask):
    """A task whose test samples and model draw nothing at random, and whose outputs and labels
    are one small tensor each.
    """

    _shares: Sequence[Share] = ()

    @torch.no_grad()
    def compute_share(self, weights: Mapping[str, Tensor], number: int, count: int) -> Share:
        """Return outputs and labels of every `count`-th test batch, from batch `number` on."""
        self._load(weights)
        self.model.set_mode(False)
        batches = [batch for rows in self.data.test() for batch in self.eval_batches(rows)]
        share = []
        for samples in map(self.data.read, batches[number::count]):
            outputs = self.model.outputs(self.model.place(samples.x), self.model.place(samples.y))
            share.append((self.model.device.get(outputs), samples.y.numpy()))
        return share

    @contextmanager
    def using_shares(self, shares: Sequence[Share]) -> Iterator[None]:
        """Let `evaluate` take the outputs from these shares, which are in order of number."""
        self._shares = shares
        try:
            yield
        finally:
            self._shares = ()

    def evaluate(self, weights: Mapping[str, Tensor]) -> Evaluated:
        if not self._shares:
            return super().evaluate(weights)
        passing_on = replace(self.model, module=nn.Identity(), variant=None)
        return batch_loop.evaluate(passing_on, self._shared_batches)[1]

    def _shared_batches(self) -> Iterator[Samples]:
        count = len(self._shares)
        for number in range(sum(map(len, self._shares))):
            outputs, labels = self._shares[number % count][number // count]
            yield Samples(torch.tensor(outputs), torch.tensor(labels), len(labels))
