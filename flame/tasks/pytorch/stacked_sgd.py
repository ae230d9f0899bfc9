"""The local SGD of many clients at once. Their weights stay in one stack for all steps.

Short batches are padded with a sample that doesn't count. A client's batches get a width that
depends on them alone, and so does its result, whoever else is in the stack.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from math import ceil

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.func import vmap

from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.evaluation.criteria import predictions
from flame.tasks.pytorch.flat_weights import Parameters
from flame.tasks.pytorch.model import Model, run_backward
from flame.tasks.pytorch.nested_tensors import map_tensors
from flame.tasks.pytorch.objective import Function
from flame.tasks.task import Descent, Rows
from flame.vectors import Vector

STACK_BYTES = 4 << 20
"""The weights of one stack on the CPU, which should stay in the processor's cache."""
WIDTHS = 8
"""A client's only batch is padded to a multiple of this."""


class StackedSgd:
    """read: returns a batch on the host."""

    def __init__(
        self, model: Model, parameters: Parameters, read: Callable[[Rows], Samples]
    ) -> None:
        self._model, self._parameters, self._read = model, parameters, read

    def __call__(self, wanted: Sequence[Descent]) -> list[tuple[Vector, Vector]]:
        """Return the new x (p,) of each client, and the losses of all its samples."""
        found: dict[int, tuple[Vector, Vector]] = {}
        for width, places in self._stacks(wanted):
            descended = self._descend([wanted[place] for place in places], width)
            found.update(zip(places, descended, strict=True))
        return [found[place] for place in range(len(wanted))]

    def _stacks(self, wanted: Sequence[Descent]) -> Iterator[tuple[int, list[int]]]:
        """Yield the width and the members of each stack, those with the most steps first."""
        alike = defaultdict[int, list[int]](list)
        for place in sorted(range(len(wanted)), key=lambda place: -len(wanted[place].batches)):
            alike[_width(wanted[place].batches)].append(place)
        size = max(1, STACK_BYTES // self._parameters.flat.nbytes)
        size = size if self._model.device.name == "cpu" else len(wanted)
        for width, places in alike.items():
            for start in range(0, len(places), size):
                yield width, places[start : start + size]

    def _descend(self, wanted: Sequence[Descent], width: int) -> Iterator[tuple[Vector, Vector]]:
        device = self._model.device
        rows, counts = _padded(wanted, width)
        x = device.put(np.array([each.x for each in wanted]))
        rates = device.put(np.array([each.lr for each in wanted]), x.dtype)
        shares = device.put(counts / counts.sum(2, keepdims=True).clip(1), x.dtype)
        losses = x.new_zeros(rows.shape)
        self._model.set_mode(True)
        for step, active in enumerate(counts[:, :, 0].sum(1).tolist()):
            weights = self._split(x[:active])
            found, gradients = self._pass(weights, rows[step, :active], shares[step, :active])
            losses[step, :active] = found
            if any(each.correct for each in wanted[:active]):
                gradients = self._split(self._corrected(wanted, gradients, x[:active]))
            for weight, gradient in zip(weights, gradients, strict=True):
                weight.sub_(gradient * rates[:active].view(-1, *[1] * (weight.dim() - 1)))
        by_client = zip(device.get(losses).swapaxes(0, 1), counts.swapaxes(0, 1), strict=True)
        return zip(device.get(x), (seen[counted] for seen, counted in by_client), strict=True)

    def _split(self, stack: Tensor) -> list[Tensor]:
        """Return views (n, ...) of vectors (n, p), one for each parameter."""
        slices = self._parameters.layout.slices()
        return [stack[:, part].view(len(stack), *shape) for _, part, shape in slices]

    def _pass(
        self, weights: Sequence[Tensor], rows: Rows, shares: Tensor
    ) -> tuple[Tensor, Sequence[Tensor]]:
        """Return the losses (n, b), and the gradients of the weights."""
        model, samples = self._model, self._read(rows.ravel())
        x = map_tensors(lambda each: model.place(each).unflatten(0, rows.shape), samples.x)
        leaves = [weight.detach().requires_grad_() for weight in weights]
        named = dict(zip(self._parameters.layout.names, leaves, strict=True))
        logits = vmap(lambda x, own: predictions(model.outputs(x, None, own), model.prediction))
        criterion = model.training_criterion or model.criterion
        assert criterion is not None
        losses = criterion.losses(logits(x, named).flatten(0, 1), model.place(samples.y))
        found = zip(run_backward(losses, shares.view(-1), leaves), weights, strict=True)
        gradients = [torch.zeros_like(weight) if each is None else each for each, weight in found]
        return losses.detach().view(rows.shape), gradients

    def _corrected(
        self, wanted: Sequence[Descent], gradients: Sequence[Tensor], x: Tensor
    ) -> Tensor:
        device = self._model.device
        flat = torch.cat([each.reshape(len(x), -1) for each in gradients], 1)
        plain = zip(wanted, device.get(flat), device.get(x), strict=False)
        rows = [each.correct(g, at) if each.correct else g for each, g, at in plain]
        return device.put(np.array(rows), x.dtype)


def _width(batches: Sequence[Rows]) -> int:
    longest = max(map(len, batches))
    return longest if len(batches) > 1 else WIDTHS * ceil(longest / WIDTHS)


def _padded(wanted: Sequence[Descent], width: int) -> tuple[Rows, NDArray[np.bool_]]:
    """Return the rows (steps, n, b) of all batches, and which of them count."""
    rows = np.full((len(wanted[0].batches), len(wanted), width), -1)
    for place, each in enumerate(wanted):
        for step, batch in enumerate(each.batches):
            rows[step, place, : len(batch)] = batch
    counts = rows >= 0
    return np.where(counts, rows, rows[:, :, :1]), counts


def may_pad(model: Model, parameters: Parameters, train: Samples, labels: Tensor) -> bool:
    """Whether the loss of a sample doesn't depend on the others in its batch.

    train: four different samples. labels: of all samples.
    """
    if model.loss or model.labels_as or not (model.criterion and model.has_sample_losses):
        return False
    if any(each.dtype != parameters.flat.dtype for each in parameters.tensors):
        return False
    count = model.criterion.count(labels)
    if count is not None and int(count) < labels.numel():  # a mean is over those that count
        return False
    noise = torch.randn(parameters.flat.shape, generator=torch.Generator().manual_seed(0))
    at = parameters.flat + 0.1 * model.place(noise)
    function = Function(model, parameters, train.size, range(len(parameters.tensors)))
    x, y = model.place(train.x), model.place(train.y)
    model.set_mode(True)
    with torch.no_grad():
        first_x, first_y = map_tensors(lambda each: each[:1].expand_as(each).contiguous(), (x, y))
        alone, among = function.losses(first_x, first_y, at)[0], function.losses(x, y, at)[0]
    return bool(torch.isclose(alone, among, rtol=1e-5, atol=0))
