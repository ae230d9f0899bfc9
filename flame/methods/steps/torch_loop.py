"""The local training loop of every torch task. Each step clips, corrects and applies a gradient.

The step is taken on the module's own parameters, so it has their device and their dtype. As in
torch, a parameter that the loss didn't depend on has no gradient, and neither weight decay nor
momentum moves it, unless a correction gives it a gradient other than zero.

`TorchLoop.descend` is the usual loop: weights go to the device before the first step, and come
back after the last. `VectorStep` is the same step for loops that hold x as a NumPy vector.
"""

from collections.abc import Collection, Hashable, Iterable, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any

import numpy as np
import torch
from torch import Tensor

from flame.methods.method import Answer, Bag, Given
from flame.methods.steps.loop_interface import Correction
from flame.methods.steps.optimizer import Optimizer
from flame.methods.steps.torch_optimizers import BareSgd, quick_optimizer, state_of
from flame.tasks.pytorch.flat_weights import Parameters, suits_fused_step
from flame.tasks.pytorch.nested_tensors import is_plain
from flame.tasks.pytorch.objective import Batch, Replayed
from flame.vectors import Vector


class TorchLoop:
    """Trains a module's own parameters with an optimizer.

    state: the optimizer's state at the start, as the method `state` has returned it.
    moving: names of the tensors that take steps; None for all.
    only_delta: whether the caller needs neither the trained weights nor the optimizer's state.
    rounds_as_torch: whether a step of plain SGD has the bits of `torch.optim.SGD`, or of NumPy.
    """

    def __init__(
        self,
        parameters: Parameters,
        optimizer: Optimizer,
        lr: float,
        max_grad_norm: float | None,
        state: Bag,
        moving: Collection[str] | None = None,
        only_delta: bool = False,
        *,
        rounds_as_torch: bool = False,
    ) -> None:
        self._moving = parameters.tensors
        if moving is not None:
            named = zip(parameters.layout.names, parameters.tensors, strict=True)
            self._moving = [each for name, each in named if name in moving]
        self._parameters, self._lr, self._most = parameters, lr, max_grad_norm
        self._wants_sparse = optimizer.type == "SparseAdam"
        self._optimizer: Any = None
        self._copies = not only_delta
        self._bare = BareSgd(self._moving, lr) if rounds_as_torch else None
        fused = parameters.has_fused_steps and not self._wants_sparse
        # A user's code may have given the tensors another layout since the task was opened.
        self._is_fused = fused = fused and all(map(suits_fused_step, self._moving))
        if not optimizer.is_plain:
            self._optimizer = quick_optimizer(
                optimizer.type, optimizer.options, lr, self._moving, state, fused=fused
            )

    def descend(
        self,
        correction: Correction | None,
        batches: Iterable[Batch],
        given: Given,
        x: Vector | None,
    ) -> Answer:
        """Take a step on each batch, from the weights x (p,), or if that is None the module's."""
        parameters = self._parameters
        correct = Correcting(parameters, correction, given) if correction else None
        if x is not None:
            parameters.load(x)
        parameters.release()
        own = parameters.as_vector()
        is_plain_sgd = not (self._optimizer or self._most) and self._moving is parameters.tensors
        is_on_vector = (
            is_plain_sgd and not self._bare and (correct is None or correct.suits_vectors)
        )
        losses, steps = _Losses(), 0
        for batch in batches:
            steps += 1
            replayed = None if own is None else batch.replay()
            losses.add(batch.backward() if replayed is None else replayed.losses)
            if replayed is None or own is None or not is_on_vector:
                self.step_on_module(replayed, correct)
            else:
                gradient = correct.vector(replayed.gradient, own) if correct else replayed.gradient
                gradient *= self._lr  # nobody reads it after this step
                own -= gradient
        if parameters.has_gpu_steps and not self._copies:
            delta = parameters.subtracted_from(given.theta)
            return Answer({"delta": delta}, losses.as_vector(parameters), steps=steps)
        x = parameters.read(copy=self._copies)
        sent = {"delta": given.theta - x}
        return Answer(sent, losses.as_vector(parameters), steps=steps, weights=x)

    def step_on_module(self, replayed: Replayed | None, correct: "Correcting | None") -> None:
        """Take one step with the parameters' gradients, or with those of a replayed pass."""
        tensors = self._parameters.tensors
        for tensor, gradient in zip(tensors, replayed.parts, strict=True) if replayed else ():
            tensor.grad = gradient
        if self._most:
            self.clip(self._most)
        if correct:
            correct.module()
        self.step()
        self._parameters.release()

    def state(self) -> Bag:
        """Return the optimizer's state as arrays."""
        return state_of(self._optimizer, self._moving) if self._optimizer else {}

    def clip(self, most: float) -> None:
        """Clip the gradients of the tensors that take steps. The others don't count in the norm."""
        clip_gradients(self._moving, most)

    def step(self) -> None:
        """Move the parameters along the gradients that they have."""
        with torch.set_grad_enabled(False):  # this takes a third of the time of `no_grad`
            if self._optimizer:
                self._optimizer_step()
            elif self._bare:
                self._bare.step()
            else:
                take_plain_step(self._moving, self._lr)

    def _optimizer_step(self) -> None:
        for each in self._moving:
            gradient = each.grad
            if gradient is not None and gradient.is_sparse != self._wants_sparse:
                each.grad = gradient.to_sparse(1) if self._wants_sparse else gradient.to_dense()
            if self._is_fused and each.grad is not None and not each.grad.is_contiguous():
                each.grad = each.grad.contiguous()  # or its values would go to other weights
        self._optimizer.step()


class _Losses:
    """Collects the losses of a job. On the CPU they are floats, as tiny tensors fragment memory."""

    def __init__(self) -> None:
        self._numbers: list[float] = []
        self._on_device: list[Tensor] = []

    def add(self, losses: Tensor | list[float]) -> None:
        if isinstance(losses, list):
            self._numbers += losses
        elif is_plain(losses):
            self._numbers += losses.tolist()
        else:
            self._on_device.append(losses)

    def as_vector(self, parameters: Parameters) -> Vector:
        dtype = parameters.layout.dtype
        if self._on_device:
            return parameters.device.get(torch.cat(self._on_device)).astype(dtype)
        return np.array(self._numbers, dtype)


class Correcting:
    """Applies a method's `correct_gradient`, such as FedProx's term, in each step of one job.

    suits_vectors: whether the correction gives the same bits in NumPy as in torch, as flame's do.
    """

    def __init__(self, parameters: Parameters, correct: Correction, given: Given) -> None:
        self._parameters, self._correct, self._given = parameters, correct, given
        self._is_per_tensor = hasattr(correct, "per_tensor")
        self.suits_vectors = self._is_per_tensor and correct.__module__.startswith("flame.methods.")

    def vector(self, gradient: Vector, x: Vector) -> Vector:
        """Return the corrected gradient (p,) at x (p,)."""
        corrected: Vector = self._correct(gradient, x, self._given)
        return corrected

    def module(self) -> None:
        """Correct the gradients that the parameters have."""
        with torch.set_grad_enabled(False):
            if self._is_per_tensor:
                self._each_tensor()
            else:
                self._as_one_vector()

    def _as_one_vector(self) -> None:
        parameters = self._parameters
        gradients = [tensor.grad for tensor in parameters.tensors]
        x = parameters.read()
        corrected = self.vector(parameters.take_gradient(), x)
        parameters.load(x)  # the hook may have used the module at another point
        parameters.release()
        parts = _as_gradients(parameters, corrected)
        for tensor, gradient, part in zip(parameters.tensors, gradients, parts, strict=True):
            tensor.grad = _changed(gradient, part)

    def _each_tensor(self) -> None:
        for tensor, given in zip(self._parameters.tensors, self._givens, strict=True):
            gradient = tensor.grad
            dense = torch.zeros_like(tensor) if gradient is None else gradient.to_dense()
            corrected = self._correct(dense, tensor, given).to(tensor.dtype)
            tensor.grad = _changed(gradient, corrected)

    @staticmethod
    def form_of(given: Given) -> Hashable:
        """Return the names and dtypes of a job's vectors, which must stay equal for `renew`."""
        bags = _vectors_of(given)
        return tuple(tuple((name, each.dtype) for name, each in bag.items()) for bag in bags)

    def renew(self, given: Given, theta: Tensor) -> None:
        """Copy another job's vectors into the tensors that the correction reads.

        theta: that job's first weights, which are on the device already.
        """
        put = self._parameters.device.put
        for on_device, bag in zip(self._vectors, _vectors_of(given), strict=True):
            for name, values in bag.items():
                on_device[name].copy_(theta if values is given.theta else put(values))

    @cached_property
    def _vectors(self) -> list[dict[str, Tensor]]:
        put = self._parameters.device.put
        return [{name: put(each) for name, each in bag.items()} for bag in _vectors_of(self._given)]

    @cached_property
    def _givens(self) -> list[Given]:
        """For each parameter tensor, the job's input with that tensor's part of each vector."""
        parameters, given = self._parameters, self._given

        def parts(bag: dict[str, Tensor]) -> list[Any]:
            split = {name: parameters.split(values) for name, values in bag.items()}
            places = range(len(parameters.tensors))
            return [{name: each[place] for name, each in split.items()} for place in places]

        bags = zip(*map(parts, self._vectors), strict=True)
        return [replace(given, **at, server=server, memory=memory) for at, server, memory in bags]


def _vectors_of(given: Given) -> list[Bag]:
    """Return a job's vectors of the model's size: theta, the server's, and the client's own."""
    return [
        {name: values for name, values in bag.items() if values.shape == given.theta.shape}
        for bag in ({"theta": given.theta}, given.server, given.memory)
    ]


class VectorStep:
    """Takes the step of `TorchLoop` on NumPy vectors: from weights (p,) and a gradient (p,).

    Each call loads its weights into the module anew, so several clients may take turns.
    """

    def __init__(self, parameters: Parameters, steps: TorchLoop) -> None:
        self._parameters, self._steps = parameters, steps

    def __call__(self, x: Vector, gradient: Vector) -> Vector:
        self._parameters.load(x)
        self._set_gradients(gradient)
        self._steps.step()
        self._parameters.release()
        return self._parameters.read()

    def clip(self, gradient: Vector, most: float) -> Vector:
        """Return the gradient (p,) with a norm of at most `most`."""
        self._set_gradients(gradient)
        self._steps.clip(most)
        return self._parameters.take_gradient()

    def _set_gradients(self, gradient: Vector) -> None:
        parameters = self._parameters
        parts = _as_gradients(parameters, gradient)
        for tensor, unused, part in zip(parameters.tensors, parameters.unused, parts, strict=True):
            tensor.grad = _changed(None, part) if unused else part


def _as_gradients(parameters: Parameters, gradient: Vector) -> list[Tensor]:
    """Return a copy of a vector (p,) as tensors in the shapes and dtypes of the parameters."""
    flat = np.empty(parameters.layout.size, parameters.layout.dtype)
    flat[:] = gradient
    parts = parameters.split(parameters.device.put(flat))
    return [part.to(tensor.dtype) for part, tensor in zip(parts, parameters.tensors, strict=True)]


def _changed(gradient: Tensor | None, corrected: Tensor) -> Tensor | None:
    """Return the corrected gradient, but keep a missing or sparse one if its values are equal."""
    if gradient is None:
        return corrected if corrected.any() else None
    if gradient.is_sparse and torch.equal(gradient.to_dense(), corrected):
        return gradient
    return corrected


def clip_gradients(tensors: Collection[Tensor], most: float) -> None:
    """Clip the norm of all gradients together. torch has no norm of sparse ones."""
    for each in tensors:
        if each.grad is not None and each.grad.is_sparse:
            each.grad = each.grad.to_dense()
    torch.nn.utils.clip_grad_norm_(tensors, most)


# ---- Plain steps of SGD on the tensors of a module, without `torch.optim.SGD`.
#
# That class imports torch's compiler, which takes seconds, and its hooks and checks are a large
# part of a small model's step. The gradients stay as they are, since they may share memory.


LONG = 1 << 16
"""Tensors with fewer values take their step together, in one call that needs more memory."""


def take_plain_step(parameters: Sequence[Tensor], lr: float) -> None:
    """Take the step x <- x - lr g on the parameters that have a gradient. Call it under `no_grad`.

    The product is rounded before it is subtracted, as in NumPy.
    """
    short: list[Tensor] = []
    gradients: list[Tensor] = []
    has_foreach = hasattr(torch, "_foreach_sub_") and hasattr(torch, "_foreach_mul")
    for parameter in parameters:
        gradient = parameter.grad
        if gradient is None:
            continue
        if gradient.is_sparse or parameter.element_size() < 4:
            parameter.sub_(gradient, alpha=lr)
        elif parameter.numel() >= LONG or not has_foreach:
            parameter.sub_(gradient * lr)
        else:
            short.append(parameter)
            gradients.append(gradient)
    if short:
        torch._foreach_sub_(short, torch._foreach_mul(gradients, lr))
