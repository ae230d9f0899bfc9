"""Losses, gradients and slopes of a batch."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.func import jvp, vmap

from flame.errors import ConfigError
from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.evaluation.criteria import Classes, predictions
from flame.tasks.pytorch.flat_weights import Parameters
from flame.tasks.pytorch.model import Model, Way, run_backward
from flame.tasks.pytorch.nested_tensors import map_tensors
from flame.tasks.task import TorchObjective
from flame.vectors import Vector

PROBE_BYTES = 256 << 20
"""The memory of a GPU that probes may take at once, unless a single one is larger."""
UNBATCHED = "`estimator.chunk` needs a model that torch can batch over its parameters, but"
WITHOUT_CHUNK = "use `chunk: 1`, for one pass at a time"


class Replayed(NamedTuple):
    """The result of a pass. The gradient is valid until the next one.

    parts: the same memory, as a tensor for each parameter.
    """

    losses: list[float]
    gradient: Vector
    parts: list[Tensor]


def without_mask(model: Model) -> Model | None:
    """Return the model with a loss that doesn't look for the label -100, which saves kernels.

    It has the same bits for batches without that label. None if the loss does more.
    """
    if model.loss is None and type(model.criterion) is Classes and model.criterion == Classes():
        return replace(model, criterion=Classes(all_count=True))
    return None


class Batch(TorchObjective):
    """The objective of some samples. If the loss is one number, it stands for each sample."""

    def __init__(
        self, model: Model, parameters: Parameters, samples: Samples, training: bool = False
    ) -> None:
        self.model, self.parameters = model, parameters
        self.samples, self._training = samples, training
        self.y = model.place(samples.y)
        self._x: Any = None

    @property
    def is_half(self) -> bool:
        """Whether the model computes in 16 bits."""
        return self.model.is_half

    @property
    def is_on_gpu(self) -> bool:
        return self.model.device.name != "cpu"

    def placed(self, training: bool) -> tuple[Any, Any]:
        """Return x and y on the device. They are augmented on the host, as in a dataset."""
        if not (training and self.model.augment):
            return self.inputs(), self.y
        x, y = self.model.augmented(self.samples.x, self.samples.y)
        return self.model.place(x), self.model.place(y) if self.model.augments_labels else self.y

    def inputs(self) -> Any:
        """Return x on the device, without `augment`."""
        if self._x is None:
            self._x = self.model.place(self.samples.x)
        return self._x

    def model_for(self, y: Any) -> Model:
        """Return the model that computes the loss of these labels fastest."""
        return self.model

    # ---- with the parameters that the module has

    def forward(self, way: Way = "either") -> tuple[Any, Tensor]:
        """Return the outputs, and what `Model.losses` makes of them."""
        self.report()
        self.model.set_mode(self._training)
        x, y = self.placed(self._training)
        outputs = self.model.outputs(x, y, way=way)
        return outputs, self._checked(self._losses_of(outputs, y))

    def _losses_of(self, outputs: Any, y: Any) -> Tensor:
        losses = self.model.losses(outputs, y)
        is_augmented = self._training and self.model.augments_labels
        is_resized = is_augmented and losses.shape not in ((), (self.samples.size,))
        return losses.mean() if is_resized else losses  # `augment` may add or drop samples

    def backward(self, way: Way = "either") -> Tensor:
        """Give the parameters their gradients. Returns the losses (b,), on the device."""
        losses = self.forward(way)[1]
        self.model.backward(losses)
        size = self.samples.size
        return losses.detach() if losses.shape == (size,) else losses.detach().expand(size)

    def replay(self) -> Replayed | None:
        """Return what `backward` computes, if a recording of the pass is faster."""
        return None

    def report(self) -> None:
        """Pass the hits on, if they are counted."""
        if self.on_hits:
            self.on_hits(self._hits())

    @torch.no_grad()
    def _hits(self) -> NDArray[np.bool_]:
        if self.model.criterion is None:
            raise NotImplementedError("its outputs and labels aren't those of a classifier")
        self.model.set_mode(False)
        outputs = self.model.outputs(self.inputs(), self.y)
        return self.model.criterion.hits(predictions(outputs, self.model.prediction), self.y)

    def _checked(self, losses: Tensor) -> Tensor:
        if self.samples.gap and all(each.isfinite().all() for each in self.parameters.tensors):
            self.samples.check(losses)
        return losses

    # ---- as functions of theta

    def losses(self, theta: Vector) -> Vector:
        self.parameters.load(theta)
        with torch.no_grad():
            return self._to_host(self.forward()[1].expand(self.samples.size))

    @torch.no_grad()
    def losses_around(self, theta: Vector, probes: NDArray[Any], h: float) -> NDArray[Any]:
        """Return the losses (P, 2, b) at theta + h v and theta - h v, for the probes v (P, p).

        The weights are moved on the device, with the arithmetic that NumPy would use, and the host
        waits only once, for all losses.
        """
        self.parameters.load(theta)
        at, losses = self.parameters.flat, []
        at_once = max(1, PROBE_BYTES // probes[0].nbytes)
        for start in range(0, len(probes), at_once):
            for v in self.model.device.move(torch.tensor(probes[start : start + at_once])):
                for step in (h, -h):
                    self.parameters.set_apart(at + step * v)
                    losses.append(self.forward()[1].expand(self.samples.size).clone())
        return self._to_host(torch.stack(losses)).reshape(len(probes), 2, -1)

    @torch.no_grad()
    def batched_losses_around(
        self, theta: Vector, probes: NDArray[Any], h: float, chunk: int
    ) -> NDArray[Any]:
        """Like `losses_around`, with one transfer and one call of the model for `chunk` probes.

        Raises ConfigError if the model can't be batched.
        """
        self.parameters.load(theta)
        at, losses = self.parameters.flat, []
        for start in range(0, len(probes), chunk):
            on_host = np.require(probes[start : start + chunk], requirements=["C", "W"])
            steps = h * self.model.device.move(torch.from_numpy(on_host))
            points = at.new_empty(len(steps), 2, len(at))
            points[:, 0], points[:, 1] = at + steps, at - steps
            losses.append(self._losses_at(points.flatten(0, 1)))
        return self._to_host(self._checked(torch.cat(losses))).reshape(len(probes), 2, -1)

    @torch.no_grad()
    def check_batching(self, theta: Vector) -> None:
        """Raise ConfigError unless a batched call gives every use of a parameter its new value."""
        self.parameters.load(theta)
        points = self.parameters.flat.repeat(2, 1)
        usual = self._to_host(self._losses_at(points))
        self.parameters.load(np.full_like(theta, np.nan))
        try:
            # Whatever still reads the module's own parameters now gives NaN, or fails on it.
            again = self._to_host(self._losses_at(points))
            is_apart = bool(np.isfinite(again[np.isfinite(usual)]).all())
        except RuntimeError, ValueError:
            is_apart = False
        finally:
            self.parameters.load(theta)
        if not is_apart:
            raise ConfigError(
                f"{UNBATCHED} the model or its loss reads a parameter from elsewhere than its"
                " layer's call, as from a list of its own",
                WITHOUT_CHUNK,
            )

    def _losses_at(self, points: Tensor) -> Tensor:
        """Return the losses (n, b) at n values of theta (n, p), in one call."""
        model, every = self.model, range(len(self.parameters.tensors))
        function = Function(model, self.parameters, self.samples.size, every)
        x, y = self.placed(self._training)

        def one_pass(parts: Sequence[Tensor]) -> tuple[Tensor, ...]:
            outputs = function.outputs(x, y, parts)
            losses = self._losses_of(outputs, y).expand(self.samples.size)
            return (losses, predictions(outputs, model.prediction)) if self.on_hits else (losses,)

        model.set_mode(self._training)
        try:
            with (
                model.forward_mode()
            ):  # fused kernels that have no tangents can't be batched either
                losses, *predicted = vmap(one_pass, randomness="different")(function.split(points))
        except torch.OutOfMemoryError:
            raise
        except RuntimeError as error:
            self.forward()  # a fault of the model itself raises its own error
            cause = str(error).partition("\n")[0]
            raise ConfigError(f"{UNBATCHED} it says: {cause}", WITHOUT_CHUNK) from error
        if self.on_hits and model.criterion:
            for each in predicted[0]:
                self.on_hits(model.criterion.hits(each, y))
        return losses

    def hits(self, theta: Vector) -> NDArray[np.bool_]:
        self.parameters.load(theta)
        return self._hits()

    def gradient(self, theta: Vector, *, recompute: bool = False) -> tuple[Vector, Vector]:
        self.parameters.load(theta)
        losses = self.backward("recomputing" if recompute else "either")
        return self._to_host(losses), self.parameters.take_gradient()

    def jvp(self, theta: Vector, probes: NDArray[np.float64]) -> tuple[Vector, Vector]:
        """Tensors that no probe changes get no tangent, which saves time.

        Raises ArithmeticError where a derivative is missing.
        """
        self.parameters.load(theta)
        self.report()
        parts = [part for _, part, _ in self.parameters.layout.slices()]
        moving = [number for number, part in enumerate(parts) if probes[:, part].any()] or [0]
        at = self.parameters.flat
        if len(moving) < len(parts):
            at = torch.cat([at[parts[each]] for each in moving])
            probes = np.concatenate([probes[:, parts[each]] for each in moving], 1)
        function = Function(self.model, self.parameters, self.samples.size, moving)
        along = self.model.device.put(probes, at.dtype)
        losses, slopes = function.slopes(self.inputs(), self.y, at, along)
        return self._to_host(self._checked(losses)), self._to_host(slopes)

    def _to_host(self, values: Tensor) -> Vector:
        return self.model.device.get(values.contiguous())


class Function:
    """The losses of `size` samples as a function of a vector, for `torch.func`.

    moving: numbers of the parameters that the vector has.
    """

    def __init__(
        self, model: Model, parameters: Parameters, size: int, moving: Sequence[int]
    ) -> None:
        self._model, self._size = model, size
        self._moving = {parameters.layout.names[each]: parameters.tensors[each] for each in moving}

    def losses(self, x: Any, y: Any, at: Tensor, way: Way = "either") -> Tensor:
        """Return the losses (b,)."""
        return self.losses_of_parts(x, y, self.split(at), way)

    def split(self, at: Tensor) -> Sequence[Tensor]:
        """Cut the last axis into a flat part for each parameter."""
        return at.split_with_sizes([tensor.numel() for tensor in self._moving.values()], -1)

    def losses_of_parts(
        self, x: Any, y: Any, parts: Sequence[Tensor], way: Way = "either"
    ) -> Tensor:
        """Return the losses (b,), given what `split` returns."""
        return self._model.losses(self.outputs(x, y, parts, way), y).expand(self._size)

    def outputs(self, x: Any, y: Any, parts: Sequence[Tensor], way: Way = "either") -> Any:
        named = zip(self._moving.items(), parts, strict=True)
        values = {name: part.view(own.shape).to(own.dtype) for (name, own), part in named}
        return self._model.outputs(x, y, values, way)

    def slopes(self, x: Any, y: Any, at: Tensor, probes: Tensor) -> tuple[Tensor, Tensor]:
        """Return losses (b,) and slopes (P, b), in one pass with the tangents of all probes."""

        def along(v: Tensor) -> tuple[Any, ...]:
            return jvp(lambda values: self.losses(x, y, values, "forward"), (at,), (v,))

        self._model.set_mode(False)
        try:
            with torch.no_grad(), self._model.forward_mode():
                if len(probes) == 1:
                    losses, slope = along(probes[0])
                    return losses, slope[None]
                losses, slopes = vmap(along, randomness="same")(probes)
                return losses[0], slopes
        except NotImplementedError as error:
            raise ArithmeticError(
                f"the model has no forward-mode derivative: {str(error).splitlines()[0]}\nhint:"
                " use `estimator: central_difference`"
            ) from error
        except RuntimeError as error:
            if "functorch" not in str(error):
                raise
            raise ConfigError(
                "torch can't differentiate this model as a function of its parameters",
                "use `estimator: central_difference`, or another model",
            ) from error


class Batches:
    """The objectives of several clients, computed in one call. samples: of one after another."""

    def __init__(
        self, model: Model, parameters: Parameters, samples: Samples, clients: int, training: bool
    ) -> None:
        self._model, self._training, self._dtype = model, training, parameters.flat.dtype
        self._x, self._y = map_tensors(
            lambda each: model.place(each).unflatten(0, (clients, -1)), (samples.x, samples.y)
        )
        self._parameters, every = parameters, range(len(parameters.tensors))
        self._function = Function(model, parameters, samples.size // clients, every)

    def gradient(self, theta: Vector) -> tuple[Vector, Vector]:
        device = self._model.device
        self._model.set_mode(self._training)
        parts = [part.requires_grad_() for part in self._function.split(device.put(theta))]
        losses = vmap(self._function.losses_of_parts)(self._x, self._y, parts)
        shares = torch.full_like(losses, 1 / losses.shape[-1])
        gradients = run_backward(losses, shares, parts)
        self._parameters.unused = [gradient is None for gradient in gradients]
        filled = [
            torch.zeros_like(part) if gradient is None else gradient
            for part, gradient in zip(parts, gradients, strict=True)
        ]
        return device.get(losses), device.get(torch.cat(filled, 1))

    def jvp(self, theta: Vector, probes: NDArray[np.float64]) -> tuple[Vector, Vector]:
        device = self._model.device
        at, along = device.put(theta), device.put(probes, self._dtype)
        losses, slopes = vmap(self._function.slopes)(self._x, self._y, at, along)
        return device.get(losses), device.get(slopes)
