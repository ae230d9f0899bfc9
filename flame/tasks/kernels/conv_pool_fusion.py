"""Lets a model compute a convolution together with its pooling.

A fused `Conv2d` returns a `PendingConv`. A ReLU leaves that pending, a max-pooling of 2 x 2
computes it with `conv_pool`, and any other use computes it as torch does. It holds copies of its
operands, so a change in place meanwhile can't reach it. No choice depends on a timing.

That happens only within a `Scope`: the call of a module whose Python does nothing but call torch.
So no other code ever gets a pending result.
"""

import threading
from collections.abc import Callable, Iterable, Sequence
from functools import cached_property, partial
from operator import attrgetter
from typing import Any

import torch
from torch import Tensor, nn
from torch.autograd import forward_ad
from torch.nn import functional

from flame.tasks.kernels.conv_pool import ConvPool, kernel_for, plain_conv, prove, running_recording
from flame.tasks.kernels.frozen_layers import LayerKernel, keep_kernel_from_copies
from flame.tasks.pytorch.kernel_replay.pure_torch_check import PureTorchCheck
from flame.tasks.pytorch.nested_tensors import map_tensors, tensors

LARGEST = 1 << 16
"""The values of a weight up to which torch's kernels are slower."""
GEOMETRY = attrgetter("__class__", "stride", "padding", "dilation", "groups", "padding_mode")
RELUS = functional.relu, torch.relu, Tensor.relu
POOLINGS = functional.max_pool2d, torch.max_pool2d
INERT = {Tensor, nn.Parameter, int, float, bool, str, type(None)}
"""Arguments that bring no code into a scope."""


def fuse(module: nn.Module, forward: Callable[[], object], least_weights: float = 0) -> int:
    """Fuse the convolutions whose result `forward` only pools. Returns how many there are.

    least_weights: what they must have together, or none is fused.

    Raises KernelError, and then leaves the module as it was.
    """
    tried = {layer: FusedForward(layer) for layer in module.modules() if _suits(layer)}
    if not tried or _weights(tried) < least_weights:
        return 0
    kept: list[nn.Module] = []
    try:
        pooled = _only_pooled(module, tried, forward)
        if _weights(pooled) >= least_weights:
            for layer in pooled:
                tried[layer].build()
            kept = pooled
    finally:
        for part in module.modules():
            if part in tried and part not in kept:
                vars(part).pop("_conv_forward", None)
            if type(vars(part).get("_call_impl")) is Scope and {*kept}.isdisjoint(part.modules()):
                del part._call_impl
    return len(kept)


def fusable_parts(module: nn.Module) -> list[nn.Module]:
    """Return the convolutions that may be fused, and the modules around them."""
    layers = {*filter(_suits, module.modules())}
    return [part for part in module.modules() if layers and not layers.isdisjoint(part.modules())]


def _weights(layers: Iterable[Any]) -> int:
    return sum(layer.weight.numel() for layer in layers)


def _only_pooled(
    module: nn.Module, tried: dict[nn.Module, "FusedForward"], forward: Callable[[], object]
) -> list[nn.Module]:
    """Put kernels and scopes in place, and see what a pass does. It computes with torch alone."""
    try:
        for part in fusable_parts(module):
            keep_kernel_from_copies(part)
            if part in tried:
                vars(part)["_conv_forward"] = tried[part]
            elif "_call_impl" not in vars(part) and PureTorchCheck(part).has_only_torch():
                vars(part)["_call_impl"] = Scope(part)
        with torch.no_grad():
            forward()
    except Exception:  # a later torch may lack a private name
        return []
    return [layer for layer, fused in tried.items() if fused.is_only_pooled]


class _Thread(threading.local):
    is_in_scope = False


THREAD = _Thread()


class Scope(LayerKernel):
    """The `_call_impl` of a module that only calls torch, as long as nothing can watch that."""

    def __init__(self, module: nn.Module) -> None:
        self._module, self._parts = module, [*module.modules()]
        self._code = [*map(_code_of, self._parts)]

    def __call__(self, *args: Any, **named: Any) -> Any:
        call = partial(type(self._module)._call_impl, self._module, *args, **named)
        if _is_transformed() or THREAD.is_in_scope or self._has_other_code(*args, *named.values()):
            return call()
        THREAD.is_in_scope = True
        try:
            return _computed(call())
        finally:
            THREAD.is_in_scope = False

    def _has_other_code(self, *given: Any) -> bool:
        has_hook = nn.modules.module._has_any_global_hook()  # type: ignore[no-untyped-call]
        if has_hook or _is_in_own_function() or not INERT.issuperset(map(type, given)):
            return True
        return [*map(_code_of, self._parts)] != self._code


def _code_of(part: nn.Module) -> tuple[Any, ...]:
    """Return what a call of it runs, without flame's own hooks, which only count passes."""
    hooks = [
        hook
        for hook in (*part._forward_pre_hooks.values(), *part._forward_hooks.values())
        if not str(getattr(hook, "__module__", "")).startswith("flame.methods.")
    ]
    backward = *part._backward_hooks, *part._backward_pre_hooks
    return part.forward, part._compiled_call_impl, *part._modules.values(), *hooks, *backward


def _computed(nested: Any) -> Any:
    """Return the values with torch's own tensors in place of pending ones."""
    if not any(type(each) is PendingConv for each in tensors(nested)):
        return nested
    return map_tensors(lambda each: each._computed if type(each) is PendingConv else each, nested)


def _suits(layer: nn.Module) -> bool:
    if type(layer) is not nn.Conv2d or "forward" in vars(layer) or "_conv_forward" in vars(layer):
        return False
    (side, other_side), (padding, *others) = layer.kernel_size, _paddings(layer)
    is_square = side == other_side > 1 and {*others} == {padding}
    is_dense = {*layer.stride, *layer.dilation, layer.groups} == {1}
    is_small = layer.weight.numel() <= LARGEST
    return is_square and is_dense and is_small and layer.padding_mode == "zeros"


def _paddings(layer: nn.Conv2d) -> Sequence[int]:
    """Return the paddings of a square kernel's edges, also for `"same"` and `"valid"`."""
    if not isinstance(layer.padding, str):
        return layer.padding
    side = layer.kernel_size[0]
    return ((side - 1) // 2, side // 2) if layer.padding == "same" else (0, 0)


def _is_transformed() -> bool:
    """Whether torch does more with an operation than to compute it and record its gradient."""
    return bool(
        torch.compiler.is_compiling()
        or torch._C._get_tracing_state()
        or torch._C._are_functorch_transforms_active()
        or (torch._C._len_torch_dispatch_stack() and not running_recording())
        or torch._C._len_torch_function_stack()
        or forward_ad._current_level >= 0
        or torch.is_autocast_enabled("cpu")
    )


def _is_in_own_function() -> bool:
    return not (torch._C._is_fwd_grad_enabled() or torch.is_inference_mode_enabled())


class FusedForward(LayerKernel):
    """The `_conv_forward` of one layer. Until it is built, it only notes how it is used.

    pooled_sides: of the pictures whose result was last pooled.
    """

    def __init__(self, layer: Any) -> None:
        self.layer, self.padding = layer, _paddings(layer)[0]
        self._shape, self._geometry = layer.weight.shape, GEOMETRY(layer)
        self.pooled_sides: torch.Size | None = None
        self.is_used_otherwise = self.is_built = False

    @property
    def is_only_pooled(self) -> bool:
        return self.pooled_sides is not None and not self.is_used_otherwise

    def build(self) -> None:
        """Raises KernelError."""
        assert self.pooled_sides is not None
        prove(self._shape, self.pooled_sides, self.padding)
        self.is_built = True

    def __call__(self, input: Tensor, weight: Tensor, bias: Tensor | None) -> Tensor:
        x = input._computed if type(input) is PendingConv else input
        is_in_scope = not torch.compiler.is_compiling() and THREAD.is_in_scope
        if not (is_in_scope and self._fits(x, weight, bias)):
            kind: type[nn.Conv2d] = type(self.layer)
            plain: Tensor = kind._conv_forward(self.layer, x, weight, bias)
            return plain
        copy: Any = weight.clone(memory_format=torch.contiguous_format)
        copy.origin = weight, None if weight.is_inference() else weight._version
        operands = x.clone(), copy, None if bias is None else bias.clone()
        return PendingConv(self, operands, has_relu=False)

    def _fits(self, x: Tensor, weight: Tensor, bias: Tensor | None) -> bool:
        for each in (x, weight) if bias is None else (x, weight, bias):
            is_plain = type(each) in (Tensor, nn.Parameter) and each.layout == torch.strided
            if not (is_plain and each.is_cpu and each.dtype == torch.float32):
                return False
        if GEOMETRY(self.layer) != self._geometry:
            return False
        outputs, inputs, side, _ = self._shape
        is_as_built = weight.shape == self._shape and (bias is None or bias.shape == (outputs,))
        are_pictures = x.dim() == 4 and x.shape[1] == inputs and x.shape[0] > 0
        return is_as_built and are_pictures and min(x.shape[2:]) + 2 * self.padding > side


def _halves(
    kernel_size: Any,
    stride: Any = None,
    padding: Any = 0,
    dilation: Any = 1,
    *flags: Any,
    **named: Any,
) -> bool:
    """Whether these are the arguments of a plain pooling of 2 x 2."""
    is_two = kernel_size in (2, (2, 2)) and stride in (None, 2, (2, 2))
    return is_two and dilation == 1 and not any((padding, *flags, *named.values()))


class PendingConv(Tensor):
    """A convolution that hasn't been computed."""

    def __new__(cls, *_: Any, **__: Any) -> Any:
        return Tensor._make_wrapper_subclass(cls, (1,))

    def __init__(
        self, owner: FusedForward, operands: tuple[Tensor, Any, Any], has_relu: bool
    ) -> None:
        self.owner, self.operands, self.has_relu = owner, operands, has_relu

    @classmethod
    def __torch_function__(cls, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        is_first = args and type(args[0]) is cls
        if is_first and (result := args[0]._fused(func, args[1:], kwargs)) is not None:
            return result
        args, kwargs = _computed((args, kwargs))
        return func(*args, **kwargs)

    @classmethod
    def __torch_dispatch__(cls, func: Any, *_: Any, **__: Any) -> Any:  # type: ignore[override]
        return NotImplemented

    def _fused(self, func: Any, args: Any, kwargs: Any) -> Tensor | None:
        if "_computed" in vars(self):
            return None
        if func in RELUS and kwargs.get("inplace"):
            self.has_relu = True
            return self
        if func in RELUS:
            return PendingConv(self.owner, self.operands, has_relu=True)
        if func not in POOLINGS or not _halves(*args, **kwargs):
            return None
        (x, weight, _), owner = self.operands, self.owner
        if not owner.is_built:
            owner.pooled_sides = x.shape[2:]
            return functional.max_pool2d(self._by_torch(), 2)
        kernel = kernel_for(weight.shape, x.shape[2:], owner.padding)
        y: Tensor = ConvPool.apply(kernel, *self.operands)
        # A ReLU keeps its result for the gradient, but that of a pooling may be changed in place.
        return functional.threshold(y, 0, 0) if self.has_relu else y

    @cached_property
    def _computed(self) -> Tensor:
        self.owner.is_used_otherwise = True
        return self._by_torch()

    def _by_torch(self) -> Tensor:
        y = plain_conv(*self.operands, self.owner.padding, self.operands[1].origin)
        return y.relu() if self.has_relu else y
