"""A language model for each way of differentiating it. No bit of its outputs depends on the way."""

from copy import copy
from functools import cached_property, partial
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn.functional import linear
from torch.utils.checkpoint import checkpoint

from flame.errors import ConfigError
from flame.tasks.kernels.frozen_layers import is_accelerated
from flame.tasks.pytorch.model import Way
from flame.tasks.text.adapter_modules import replace_children


class Variants:
    """Shallow copies of a module, each made when it is first needed."""

    def __init__(self, module: nn.Module) -> None:
        self._module = module

    def __call__(self, way: Way) -> nn.Module:
        if way == "either":
            return self._module
        if way == "forward":
            return self._forward
        if getattr(self._module, "peft_type", None) == "PREFIX_TUNING":
            raise ConfigError(
                "`method.checkpointed` doesn't work with prefix tuning, whose cache grows each time"
                " that a layer is computed",
                "remove it",
            )
        return recomputing(self._module)

    @cached_property
    def _forward(self) -> nn.Module:
        # A tied weight moves under each of its names.
        named = self._module.named_parameters(remove_duplicate=False)
        return forward_mode(self._module, frozenset(n for n, each in named if each.requires_grad))


# ---- Backpropagation in less memory: activations are computed again on the way back instead of
# kept.
#
# It costs about one more forward pass, and needs the activations of one layer at a time (Chen et
# al., "Training deep nets with sublinear memory cost", 2016). The gradient has the same bits. The
# checkpointing of transformers works only in training mode, which would also turn dropout on.


def recomputing(model: nn.Module) -> nn.Module:
    """A shallow copy whose layers keep only their inputs. Raises ConfigError if it has none."""
    if not any(isinstance(each, nn.ModuleList) for each in model.modules()):
        raise ConfigError(
            "`method.checkpointed` doesn't work here: what trains has no layers", "remove it"
        )
    return _with_checkpoints(model)


def _with_checkpoints(module: nn.Module) -> nn.Module:
    change = _checkpointed if isinstance(module, nn.ModuleList) else _with_checkpoints
    children = {name: change(each) for name, each in module.named_children()}
    return replace_children(module, children) if children else module  # a copy has no kernel


def _checkpointed(layer: nn.Module) -> nn.Module:
    new = copy(layer)
    new.forward = partial(checkpoint, layer.forward, use_reentrant=False)
    return new


# ---- Forward-mode derivatives of frozen maps, without the terms of weights that don't train.
#
#     linear       t = x' W^T + b'            (the library's formula adds x W'^T with W' = 0: a
#                                             third of its time)
#     layer norm   t = (x' - mean(x') - n mean(n x')) w / sd + b',   n the normalised input, means
#                                                                    over the last axis
#
# Missing tangents (x' below the first trainable parameter, b' of a frozen bias) cost nothing. The
# values come from the library's own kernels, so the losses have the bits of the plain network.
# These modules are for the forward-mode pass only: they have no backward formula.


Tangent = Tensor | None


class _Linear(torch.autograd.Function):
    """linear(x, weight, bias), with a tangent for x and bias."""

    generate_vmap_rule = True

    @staticmethod
    def forward(x: Tensor, weight: Tensor, bias: Tensor | None) -> Tensor:
        return linear(x, weight, bias)

    @staticmethod
    def setup_context(ctx: Any, inputs: tuple[Any, ...], output: Tensor) -> None:
        ctx.set_materialize_grads(False)
        ctx.save_for_forward(inputs[1])
        ctx.shape = output.shape

    @staticmethod
    def jvp(ctx: Any, x: Tangent, weight: Tangent, bias: Tangent) -> Tangent:
        (frozen,) = ctx.saved_tensors
        if x is None:
            return None if bias is None else bias.expand(ctx.shape)
        return linear(x, frozen, bias)


class _LayerNorm(torch.autograd.Function):
    """Layer norm over the last axis, with a tangent for x and bias; gives mean and 1/sd too."""

    generate_vmap_rule = True

    @staticmethod
    def forward(
        x: Tensor, weight: Tensor, bias: Tensor, eps: float
    ) -> tuple[Tensor, Tensor, Tensor]:
        return torch.native_layer_norm(x, weight.shape, weight, bias, eps)

    @staticmethod
    def setup_context(
        ctx: Any, inputs: tuple[Any, ...], output: tuple[Tensor, Tensor, Tensor]
    ) -> None:
        ctx.set_materialize_grads(False)
        ctx.save_for_forward(inputs[0], inputs[1], output[1], output[2])
        ctx.mark_non_differentiable(output[1], output[2])

    @staticmethod
    def jvp(
        ctx: Any, x: Tangent, weight: Tangent, bias: Tangent, eps: None
    ) -> tuple[Tangent, None, None]:
        at, frozen, mean, inverse = ctx.saved_tensors
        if x is None:
            return None if bias is None else bias.expand(at.shape), None, None
        normal = (at - mean) * inverse
        along = torch.linalg.vecdot(normal, x).unsqueeze(-1) / x.shape[-1]
        out = (x - x.mean(-1, keepdim=True) - normal * along) * (inverse * frozen)
        return out if bias is None else out + bias, None, None


class FrozenLinear(nn.Module):
    """Replaces a linear map whose weight is frozen, with the same parameters."""

    def __init__(self, base: nn.Linear) -> None:
        super().__init__()
        self._parameters = base._parameters

    def forward(self, x: Tensor) -> Tensor:
        """(..., inputs) to (..., outputs)."""
        return _Linear.apply(x, self.weight, self.bias)  # type: ignore[no-any-return]


class FrozenLayerNorm(nn.Module):
    """Replaces a layer norm whose weight is frozen, with the same parameters."""

    def __init__(self, base: nn.LayerNorm) -> None:
        super().__init__()
        self._parameters, self._eps = base._parameters, base.eps

    def forward(self, x: Tensor) -> Tensor:
        """(..., hidden) to (..., hidden)."""
        return _LayerNorm.apply(x, self.weight, self.bias, self._eps)[0]  # type: ignore[no-any-return]


def forward_mode(module: nn.Module, moving: frozenset[str], name: str = "") -> nn.Module:
    """A shallow copy for the forward-mode pass.

    moving: names of the parameters that train.
    """
    children = {
        key: forward_mode(child, moving, f"{name}{key}.") for key, child in module.named_children()
    }
    if f"{name}weight" in moving or is_accelerated(module):
        return module
    if type(module) is nn.Linear:
        return FrozenLinear(module)
    if (
        type(module) is nn.LayerNorm
        and module.elementwise_affine
        and len(module.normalized_shape) == 1
    ):
        return FrozenLayerNorm(module)
    return replace_children(module, children)
