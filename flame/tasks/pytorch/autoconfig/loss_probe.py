"""A task's loss on one real batch, as a function of the model's outputs.

The gradient of a loss shows which outputs and positions it uses, and where it wants them to go.
A probe puts values of its own in place of the outputs, so what it shows doesn't depend on the
model's random weights. A loss that the model computes itself can't be given other values. It is
differentiated at the real outputs, where the signs and zeros of its gradient are the same.

The batch has up to 16 test samples. The loss may flatten or convert their labels.

A run never gives these values, so an exception or a NaN for them shows nothing.
"""

import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import torch
from torch import Tensor
from torch.nn import Parameter

from flame.tasks.device import Device
from flame.tasks.generators import seeded
from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.flat_weights import is_hollow
from flame.tasks.pytorch.model import Model, returned_loss
from flame.tasks.pytorch.nested_tensors import Path, map_tensors, tensors_by_path, widened

RESHAPES = ("View", "Squeeze", "Unsqueeze", "Select", "Slice", "Reshape", "ToCopy", "Clone")
NEUTRAL = 0.3
"""Valid as a logit, a probability and a value, and far from where any usual loss is flat."""
PUSH = 8.0
"""How far each parameter is moved to see whether an output can leave the range from 0 to 1."""
Pushes = list[tuple[Parameter, Tensor]]
"""Weights, each with the direction in which it is moved."""


class Probe:
    """tensors: the outputs that may be predictions, by their place."""

    def __init__(self, model: Model, samples: Samples, *, training: bool = False) -> None:
        self.model, self._training = model, training
        self._x, self.y = model.place(samples.x), model.place(samples.y)
        self.outputs = self._forward()
        floats = {
            path: values
            for path, values in tensors_by_path(self.outputs)
            if values.is_floating_point() and values.dim()
        }
        learned = {path: values for path, values in floats.items() if values.requires_grad}
        self.tensors = floats
        self._replaced = learned or floats  # a mask that the model hands on has to stay
        if model.loss is returned_loss:
            self._replaced = {}

    def neutral(self, path: Path, spread: float = 0.05) -> Tensor:
        """Return values for an output that are the same for each sample, and in each batch."""
        real = self.tensors[path]
        values = torch.full(real.shape[-1:], NEUTRAL)
        if path and not isinstance(self.outputs, list):  # a loss may compare two outputs
            values += 0.03 * ([*self.tensors].index(path) % 4)
        if real.dim() > 1:
            values += spread * (torch.arange(real.shape[-1]) * 0.618 % 1)
        return values.expand(real.shape)

    def loss(self, *, real: bool = False) -> float:
        """Return the mean loss at neutral outputs, or at the real ones; NaN if it fails."""
        losses = self._losses(self.outputs if real else self._with(self._neutrals()), self.y)
        return float("nan") if losses is None else float(losses.detach().mean())

    def slopes_at(self, path: Path, values: Tensor, y: Tensor | None = None) -> Tensor | None:
        """Return the gradient of the loss by one output, if it has these values, on the host.

        y: other labels, for the batch repeated to their length.
        Returns None if the loss doesn't read that output, or fails, or has no finite gradient.
        """
        if not self._replaced:
            return None
        y = self.y if y is None else self.model.place(y)
        repeats = len(values) // len(self.tensors[path])

        def repeated(output: Tensor) -> Tensor:
            return torch.cat([output] * repeats) if output.dim() and repeats > 1 else output

        placed = self._placed(values, path).detach().requires_grad_()
        outputs = self._with(self._neutrals() | {path: placed}, repeated, path)
        return _finite(_gradient(self._losses(outputs, y), placed))

    def real_slopes(self, path: Path) -> Tensor | None:
        """Return the gradient by an output as it is, for a loss that the model has computed."""
        others = {other: values for other, values in self._neutrals().items() if other != path}
        slopes = _finite(_gradient(self._losses(self._with(others), self.y), self.tensors[path]))
        if slopes is None:
            slopes = _gradient(self._losses(self.outputs, self.y), self.tensors[path])
        return None if slopes is None else slopes.nan_to_num()

    def real(self, path: Path) -> Tensor:
        """Return an output on the host."""
        return widened(self.tensors[path].detach()).cpu()

    def feeds(self, path: Path, other: Path) -> bool:
        """Whether another output is computed from this one."""
        return _gradient(self.tensors[other], self.tensors[path]) is not None

    def is_bounded(self, path: Path) -> bool:
        """Whether an output stays between 0 and 1 wherever training takes the weights.

        Small random logits may lie there too, so the weights are pushed both ways.
        """
        output = self.tensors[path]
        if is_hollow(output) or leaves_unit(output):  # a priced model's zeros tell nothing
            return False
        pairs = zip(*self._directions(output), strict=True)
        pushes = [(weight, gradient) for weight, gradient in pairs if gradient is not None]
        is_shown = not pushes
        for pushed in (each for step in (PUSH, -PUSH) for each in self._pushed(path, pushes, step)):
            if leaves_unit(pushed):
                return False
            is_shown = True
        return is_shown

    def _pushed(self, path: Path, pushes: Pushes, step: float) -> Iterator[Tensor]:
        """Yield an output at moved weights. A deep model overflows unless only some are moved."""
        pushed = None
        # User code may raise anything at such weights.
        with _moved(pushes, step), torch.no_grad(), suppress(Exception):
            pushed = dict(tensors_by_path(self._forward()))[path]
        if pushed is not None and not (pushed.isnan() & ~self.tensors[path].isnan()).any():
            yield pushed
        elif half := len(pushes) // 2:
            yield from self._pushed(path, pushes[half:], step)
            yield from self._pushed(path, pushes[:half], step)

    def _directions(self, output: Tensor) -> tuple[list[Parameter], Sequence[Tensor | None]]:
        """Return weights, and the directions in which they raise an output."""
        weights = [*self.model.module.parameters()]
        if output.requires_grad:
            weights = [weight for weight in weights if weight.requires_grad]
            first = output.flatten()[0]  # the sum of a softmax has no gradient
            with suppress(RuntimeError):  # a model needs no derivative if the method takes none
                found = torch.autograd.grad(first, weights, retain_graph=True, allow_unused=True)
                # Behind a ReLU that is off, as SqueezeNet's last, the gradient shows no direction.
                if sum(each.abs().sum() for each in found if each is not None) > 0:
                    return weights, found
        weights = [weight for weight in weights if weight.is_floating_point()]
        return weights, [weight.new_ones(()) for weight in weights]

    def _forward(self) -> Any:
        self.model.set_mode(self._training)
        try:
            with same_draws(self.model.device):
                return self.model.outputs(self._x, self.y)
        finally:
            self.model.set_mode(False)

    def _neutrals(self) -> dict[Path, Tensor]:
        return {path: self._placed(self.neutral(path), path) for path in self._replaced}

    def _placed(self, values: Tensor, path: Path) -> Tensor:
        placed: Tensor = self.model.place(values.to(self.tensors[path].dtype).contiguous())
        return placed

    def _with(
        self,
        values: Mapping[Path, Tensor],
        change: Callable[[Tensor], Tensor] = lambda output: output,
        unchanged: Path | None = None,
    ) -> Any:
        """Return the outputs with other values. change: is applied to all but one of them."""
        paths = (path for path, _ in tensors_by_path(self.outputs))

        def put(real: Tensor) -> Tensor:
            path = next(paths)
            return values[path] if path == unchanged else change(values.get(path, real))

        return map_tensors(put, self.outputs)

    def _losses(self, outputs: Any, y: Any) -> Tensor | None:
        try:
            with same_draws(self.model.device):
                return self.model.losses(outputs, y)
        except Exception:  # user code may raise anything for values that it never meets
            return None


@contextmanager
def same_draws(device: Device) -> Iterator[None]:
    """Within it, each try of the user's code draws the same numbers, and gives no warnings."""
    with seeded(0), device.keep_generator(), warnings.catch_warnings(action="ignore"):
        device.seed(0)
        yield


def is_proportional(one: Tensor, other: Tensor) -> bool:
    """Whether two gradients differ only by a positive factor."""
    one, other = one.double().flatten(), other.double().flatten()
    return bool((one / one.norm() - other / other.norm()).norm() < 5e-3)


def last_step(output: Tensor) -> str:
    """Return the name of the operation that computed a tensor, such as `SigmoidBackward0`."""
    step: Any = output.grad_fn
    while step is not None and step.name().startswith(RESHAPES):
        step = step.next_functions[0][0]
    return "" if step is None else str(step.name())


def _gradient(losses: Tensor | None, by: Tensor) -> Tensor | None:
    if losses is None or not (losses.requires_grad and by.requires_grad):
        return None
    try:
        (slopes,) = torch.autograd.grad(losses.mean(), by, retain_graph=True, allow_unused=True)
    except RuntimeError:  # a loss needs no derivative if the method takes none
        return None
    return None if slopes is None else widened(slopes.to_dense()).cpu()


def _finite(slopes: Tensor | None) -> Tensor | None:
    return slopes if slopes is None or is_hollow(slopes) or slopes.isfinite().all() else None


def leaves_unit(values: Tensor) -> bool:
    """Whether a value is outside the range from 0 to 1, by more than rounding."""
    return bool(((values < 0) | (values > 1.001)).any())


@contextmanager
def _moved(pushes: Pushes, step: float) -> Iterator[None]:
    first = [(weight, weight.data) for weight, _ in pushes]
    try:
        for weight, gradient in pushes:
            weight.data = weight.data + step * gradient.to_dense().sign()
        yield
    finally:
        for weight, data in first:
            weight.data = data
