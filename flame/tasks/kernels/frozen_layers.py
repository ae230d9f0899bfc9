"""Lets the frozen linear maps of a module compute with another product.

Only the `forward` of such a layer is replaced. Its class and its parameters stay, so names, hooks,
saved models and peft's wrappers are as before. A copy is a plain layer again.
"""

from collections.abc import Iterator, Mapping
from functools import cached_property
from inspect import signature
from itertools import product
from types import MethodType
from typing import Any

import torch
from torch import Tensor, nn

from flame.tasks.kernels.linear_products import Product

SMALLEST = 1 << 14
"""Number of values in a weight below which the call would cost more than it saves."""
TRANSPOSED = "transformers.pytorch_utils.Conv1D"
"""The linear map of GPT-2 and its kin. Its weight is (inputs, outputs)."""


# ---- Keeps a layer's kernel out of its copies, where it would compute with the original's weights.
#
# `copy`, `pickle` and libraries for meta-learning all copy a layer by listing its attributes.


REPLACED = ("forward", "_conv_forward", "_call_impl")


class LayerKernel:
    """What replaces a method of one layer."""


class LayerAttributes(dict[str, Any]):
    """The `__dict__` of a layer, in which a kernel can be looked up, but isn't listed."""

    keys: Any = Mapping.keys
    values: Any = Mapping.values
    items: Any = Mapping.items

    def __iter__(self) -> Iterator[str]:
        for name, value in super().items():
            if not (name in REPLACED and isinstance(value, LayerKernel)):
                yield name


def keep_kernel_from_copies(layer: nn.Module) -> None:
    """Give a layer such attributes. Whatever holds its former `vars` no longer follows it."""
    if type(vars(layer)) is dict:
        layer.__dict__ = LayerAttributes(vars(layer))


def remove_kernels(module: nn.Module) -> None:
    """Let a module compute with torch again. A cached one has the kernels of its last run."""
    for layer, name in product(module.modules(), REPLACED):
        if isinstance(vars(layer).get(name), LayerKernel):
            delattr(layer, name)


def accelerate(module: nn.Module, product: Product) -> int:
    """Let all frozen linear maps use the product, and return how many there are."""
    layers = [layer for layer in module.modules() if _is_frozen_map(layer)]
    for layer in layers:
        keep_kernel_from_copies(layer)
        layer.forward = FastForward(layer, product)
    return len(layers)


def is_accelerated(layer: nn.Module) -> bool:
    """Whether `accelerate` has replaced the `forward` of this layer."""
    return isinstance(vars(layer).get("forward"), FastForward)


def _is_transposed(layer: nn.Module) -> bool:
    return f"{type(layer).__module__}.{type(layer).__name__}" == TRANSPOSED


def _is_frozen_map(layer: nn.Module) -> bool:
    # A subclass, or a layer whose `forward` someone has replaced, may compute anything.
    if type(layer) is not nn.Linear and not _is_transposed(layer):
        return False
    if "forward" in vars(layer) and not is_accelerated(layer):
        return False
    weight = layer.weight
    return (
        type(weight) is nn.Parameter
        and not weight.requires_grad
        and weight.is_cpu
        and weight.dtype == torch.float32
        and weight.numel() >= SMALLEST
    )


class Matrix:
    """A weight (outputs, inputs). It is prepared when it is first used."""

    def __init__(self, weight: Tensor, product: Product, is_transposed: bool) -> None:
        self._weight, self._product, self._is_transposed = weight, product, is_transposed

    @cached_property
    def transposed(self) -> "Matrix":
        """The matrix of the backward pass."""
        return Matrix(self._weight, self._product, not self._is_transposed)

    @cached_property
    def _prepared(self) -> Any:
        weight = self._weight.detach()
        return self._product.prepare(weight.T if self._is_transposed else weight)

    def times(self, x: Tensor, bias: Tensor | None) -> Tensor:
        """(..., inputs) to (..., outputs)."""
        return self._product.multiply(x, self._prepared, bias)


class FastForward(LayerKernel):
    """The `forward` of one layer. Where the product doesn't apply, it calls the layer's own."""

    def __init__(self, layer: Any, product: Product) -> None:
        self._layer, self._product = layer, product
        self._weight, self._bias = layer.weight, layer.bias
        self._take_weight()

    def __call__(self, input: Tensor) -> Tensor:  # callers may pass it by this name
        layer, bias = self._layer, self._layer.bias
        if not self._applies_to(input):
            return type(layer).forward(layer, input)  # type: ignore[no-any-return]
        if self._has_changed():
            self._take_weight()
        if bias is None or (bias is self._bias and not bias.requires_grad):
            return _multiply(input, self._matrix, bias)
        return _multiply(input, self._matrix, None) + bias  # type: ignore[no-any-return]

    def __reduce__(self) -> tuple[Any, ...]:
        """The copy of a wrapper gets the plain `forward`: packed weights can't be copied."""
        return _plain_forward, (type(self._layer), self._layer)

    def _applies_to(self, x: Tensor) -> bool:
        weight = self._layer.weight
        if weight is not self._weight or weight.requires_grad:
            return False
        if torch.is_autocast_enabled("cpu") or torch.compiler.is_compiling():
            return False  # these choose kernels themselves
        is_dense = x.layout == torch.strided and not x.is_nested and x.dim() > 1 and x.numel() > 0
        return is_dense and x.dtype == weight.dtype == torch.float32 and x.is_cpu and weight.is_cpu

    def _take_weight(self) -> None:
        self._matrix = Matrix(self._weight, self._product, _is_transposed(self._layer))
        self._version, self._first_row = self._weight._version, self._weight.detach()[0].clone()

    def _has_changed(self) -> bool:
        """A model may move a weight that has no gradient, as with the average of a teacher.

        Writing to `.data` doesn't raise the version, so a row is compared too.
        """
        weight = self._weight
        return weight._version != self._version or not torch.equal(weight[0], self._first_row)


def _plain_forward(kind: type[nn.Module], layer: nn.Module) -> MethodType:
    return MethodType(kind.forward, layer)


def _multiply(x: Tensor, matrix: Matrix, bias: Tensor | None) -> Tensor:
    return _Multiply.apply(x, matrix, bias)  # type: ignore[no-any-return]


class _Multiply(torch.autograd.Function):
    """x W^T + b with constant W and b. Its derivatives in both directions are products too."""

    @staticmethod
    def forward(x: Tensor, matrix: Matrix, bias: Tensor | None) -> Tensor:
        return matrix.times(x, bias)

    @staticmethod
    def setup_context(ctx: Any, inputs: tuple[Any, ...], output: Tensor) -> None:
        ctx.matrix = inputs[1]

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> tuple[Tensor, None, None]:
        return _multiply(gradient, ctx.matrix.transposed, None), None, None

    @staticmethod
    def jvp(ctx: Any, tangent: Tensor, *constants: Any) -> Tensor:
        return _multiply(tangent, ctx.matrix, None)

    @staticmethod
    def vmap(
        info: Any, axes: tuple[Any, ...], x: Tensor, matrix: Matrix, bias: Tensor | None
    ) -> tuple[Tensor, int]:
        return _multiply(x.movedim(axes[0], 0), matrix, bias), 0


# torch asks for the signature in every call, which takes as long as a small product.
_Multiply.forward.__signature__ = signature(_Multiply.forward)  # type: ignore[attr-defined]
