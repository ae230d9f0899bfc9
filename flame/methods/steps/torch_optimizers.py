"""Local steps with an optimizer of torch."""

import inspect
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import torch

from flame.errors import ConfigError, nearest, unknown
from flame.methods.method import Bag
from flame.tasks.pytorch.flat_weights import suits_fused_step
from flame.tasks.pytorch.nested_tensors import widened
from flame.vectors import Layout, Vector

UNUSABLE = ("LBFGS", "Optimizer")
"""Classes of `torch.optim` that need more than a gradient."""
FUSED = ("Adam", "AdamW")
"""Those that flame fuses. torch's fused SGD fails if a tensor gets its first gradient late."""
CHOOSE_KERNELS = {"foreach", "fused", "capturable", "differentiable"}
USUAL_SGD: dict[str, Any] = {
    "dampening": 0,
    "nesterov": False,
    "maximize": False,
    "is_first_step": False,
}


class TorchSteps:
    """Holds x and its gradient as flat vectors. The optimizer sees them as tensors in their real
    shapes, as some optimizers depend on the shape.
    """

    def __init__(
        self, name: str, options: Mapping[str, Any], lr: float, layout: Layout, state: Bag
    ) -> None:
        """Raises ConfigError if torch has no such optimizer, or rejects its options."""
        self._x, self._gradient = np.zeros((2, layout.size), layout.dtype)
        x, gradient = torch.from_numpy(self._x), torch.from_numpy(self._gradient)
        self._leaves = [x[part].view(shape) for _, part, shape in layout.slices()]
        self._gradients = [gradient[part].view(shape) for _, part, shape in layout.slices()]
        self._optimizer = quick_optimizer(name, options, lr, self._leaves, state)
        self._wants_sparse = name == "SparseAdam"

    def step(self, x: Vector, gradient: Vector) -> Vector:
        self._x[:], self._gradient[:] = x, gradient
        for leaf, each in zip(self._leaves, self._gradients, strict=True):
            leaf.grad = each.to_sparse(1) if self._wants_sparse else each
        self._optimizer.step()
        return self._x.copy()

    def state(self) -> Bag:
        return state_of(self._optimizer, self._leaves)


class BareSgd:
    """Takes the steps of `torch.optim.SGD`, bit for bit, but doesn't import torch's compiler.

    fused: in one pass over the memory, where a tensor suits that. It changes the last bits.
    """

    def __init__(
        self,
        tensors: Sequence[torch.Tensor],
        lr: float,
        momentum: float = 0,
        weight_decay: float = 0,
        *,
        fused: bool = False,
    ) -> None:
        self._is_fused = fused and bool(momentum or weight_decay) and hasattr(torch, "_fused_sgd_")
        self._tensors, self._lr, self._momentum, self._decay = tensors, lr, momentum, weight_decay
        self.state = defaultdict[torch.Tensor, dict[str, torch.Tensor]](dict)
        self.param_groups = [{"params": tensors}]

    def zero_grad(self) -> None:
        for each in self._tensors:
            each.grad = None

    def step(self) -> None:
        fused: list[torch.Tensor] = []
        with torch.set_grad_enabled(False):  # in a third of the time of `no_grad`
            for each in self._tensors:
                if (slope := each.grad) is None:  # one name, so that memory is freed as in torch
                    continue
                if self._is_fused and not slope.is_sparse and self._can_fuse(each):
                    fused.append(each)
                    continue
                slope = slope.add(each, alpha=self._decay) if self._decay else slope
                slope = self._velocity(each, slope) if self._momentum else slope
                each.add_(slope, alpha=-self._lr)
            if fused:
                self._fused_step(fused)

    def _can_fuse(self, tensor: torch.Tensor) -> bool:
        """A user's loop may have changed the tensor's layout since the last step."""
        return all(map(suits_fused_step, (tensor, *self.state[tensor].values())))

    def _fused_step(self, tensors: list[Any]) -> None:
        velocities = []
        for each in tensors if self._momentum else ():
            if not (state := self.state[each]):
                state["momentum_buffer"] = torch.zeros_like(each)
            velocities.append(state["momentum_buffer"])
        slopes = [each.grad.to(each.dtype).contiguous() for each in tensors]
        options = {"lr": self._lr, "momentum": self._momentum, "weight_decay": self._decay}
        every: dict[str, Any] = USUAL_SGD | options
        torch._fused_sgd_(tensors, slopes, velocities, **every)

    def _velocity(self, tensor: torch.Tensor, slope: torch.Tensor) -> torch.Tensor:
        if state := self.state[tensor]:
            return state["momentum_buffer"].mul_(self._momentum).add_(slope)
        return state.setdefault("momentum_buffer", slope.clone())

    @staticmethod
    def suits(name: str, options: Mapping[str, Any], tensors: Sequence[torch.Tensor]) -> bool:
        is_known = name == "SGD" and options.keys() <= {"momentum", "weight_decay"}
        are_valid = all(isinstance(each, int | float) and each >= 0 for each in options.values())
        return is_known and are_valid and all(each.is_cpu for each in tensors)


def quick_optimizer(
    name: str,
    options: Mapping[str, Any],
    lr: float,
    tensors: Sequence[torch.Tensor],
    state: Bag,
    *,
    fused: bool = False,
) -> torch.optim.Optimizer | BareSgd:
    """Return `create_optimizer`, unless `BareSgd` will do.

    fused: the tensors suit a fused step, and all their gradients will be contiguous.
    """
    if not state and BareSgd.suits(name, options, tensors):
        return BareSgd(tensors, lr, **options, fused=fused)
    if fused and name in FUSED and CHOOSE_KERNELS.isdisjoint(options):
        options = {**options, "fused": True}
    return create_optimizer(name, options, lr, tensors, state)


def create_optimizer(
    name: str, options: Mapping[str, Any], lr: float, tensors: Sequence[torch.Tensor], state: Bag
) -> torch.optim.Optimizer:
    """Return an optimizer with the state from `state_of`, on the device of the tensors.

    Raises ConfigError if torch has no such optimizer, or rejects its options.
    """
    kind = _find(name, options)
    try:
        optimizer: torch.optim.Optimizer = kind(tensors, lr=lr, **options)
    except (AttributeError, RuntimeError, TypeError, ValueError) as error:
        raise ConfigError(
            f"torch rejects `method.optimizer: {name}`: {error}", "correct the options"
        ) from None
    if state:
        saved = optimizer.state_dict()
        for place, values in state.items():
            number, _, key = place.partition(".")
            value = torch.tensor(values)
            if key == "step" or value.shape == (1,) != tensors[int(number)].shape:
                value = value.squeeze()  # a client's memory keeps a scalar as a vector of one
            is_count = not value.is_floating_point()
            saved["state"].setdefault(int(number), {})[key] = int(value) if is_count else value
        optimizer.load_state_dict(saved)
    return optimizer


def state_of(optimizer: torch.optim.Optimizer | BareSgd, tensors: Sequence[torch.Tensor]) -> Bag:
    """Return the optimizer's state as `<number of the parameter>.<name>`."""
    return {
        f"{number}.{key}": widened(torch.as_tensor(value).cpu()).numpy().copy()
        for number, each in enumerate(tensors)
        for key, value in optimizer.state[each].items()
        if isinstance(value, torch.Tensor | int)
    }


def _find(name: str, options: Mapping[str, Any]) -> Any:
    kinds = dict(inspect.getmembers(torch.optim, inspect.isclass))
    known = sorted(kinds.keys() - {*UNUSABLE})
    if name not in known:
        raise unknown("optimizer", name, known, " in `method.optimizer`")
    if "lr" in options:
        raise ConfigError("`lr` isn't an option of `method.optimizer`", "set `method.lr`")
    names = [*inspect.signature(kinds[name]).parameters][2:]
    odd = next((each for each in options if each not in names), None)
    if odd is not None:
        raise ConfigError(
            f"`{odd}` is not an option of `method.optimizer: {name}`",
            f"{nearest(odd, names)}Known options: {', '.join(names)}",
        )
    return kinds[name]
