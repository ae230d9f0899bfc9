"""Lets any model compute a convolution together with its pooling: `kernels: fused`.

A fused `Conv2d` returns a `PendingConv`. A ReLU leaves that pending, a max-pooling of 2 x 2
computes it with `conv_pool`, and any other use computes it as torch does. It holds copies of its
operands, so a change in place meanwhile can't reach it. No choice depends on a timing.
"""

from collections.abc import Callable, Sequence
from functools import cached_property
from operator import attrgetter
from typing import Any, NoReturn

import torch
from torch import Tensor, nn
from torch.autograd import forward_ad
from torch.nn import functional

from flame.errors import ConfigError
from flame.tasks.kernels.attributes import LayerKernel, keep_kernel_from_copies
from flame.tasks.kernels.conv_pool import ConvPool, kernel_for, plain_conv
from flame.tasks.pytorch.nested import map_tensors

NAME = "fused pooling"
LARGEST_TRAINED, LARGEST_EVALUATED = 1 << 16, 1 << 13
"""The values of a weight up to which torch's kernels are slower, with and without gradients."""
GEOMETRY = attrgetter("__class__", "stride", "padding", "dilation", "groups", "padding_mode")
RELUS = functional.relu, torch.relu, Tensor.relu
POOLINGS = functional.max_pool2d, torch.max_pool2d
ON_GRADIENT = (
    *(torch.autograd.grad, torch.autograd.backward),
    *(Tensor.register_hook, Tensor.retain_grad, Tensor.requires_grad_),
)


def fuse(module: nn.Module, forward: Callable[[], object]) -> int:
    """Fuse the convolutions whose result `forward` only pools. Returns how many there are."""
    parts = [*module.modules()]
    tried = {layer: FusedForward(layer, parts[1:]) for layer in parts if _suits(layer)}
    for layer, fused in tried.items():
        keep_kernel_from_copies(layer)
        vars(layer)["_conv_forward"] = fused
    try:
        with torch.no_grad():
            forward()
        kept = [layer for layer, fused in tried.items() if fused.uses == {"pooled"}]
    except Exception:  # TorchScript takes no pending result, and torch may lack a private name
        kept = []
    for layer, fused in tried.items():
        fused.is_for_training = fused.layer.weight.numel() > LARGEST_EVALUATED
        if layer not in kept:
            del layer._conv_forward
    return len(kept)


def _suits(layer: nn.Module) -> bool:
    if type(layer) is not nn.Conv2d or "forward" in vars(layer) or "_conv_forward" in vars(layer):
        return False
    (side, other_side), (padding, *others) = layer.kernel_size, _paddings(layer)
    is_square = side == other_side > 1 and {*others} == {padding}
    is_dense = {*layer.stride, *layer.dilation, layer.groups} == {1}
    is_small = layer.weight.numel() <= LARGEST_TRAINED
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
        or torch._C._len_torch_dispatch_stack()
        or forward_ad._current_level >= 0
        or torch.is_autocast_enabled("cpu")
    )


def _is_in_own_function() -> bool:
    return not (torch._C._is_fwd_grad_enabled() or torch.is_inference_mode_enabled())


class FusedForward(LayerKernel):
    """The `_conv_forward` of one layer. parts: the modules whose hooks could see its result."""

    def __init__(self, layer: Any, parts: Sequence[nn.Module]) -> None:
        self.layer, self.padding, self._parts = layer, _paddings(layer)[0], parts
        self.uses, self.is_for_training, self._shape = set[str](), False, layer.weight.shape
        self._geometry = GEOMETRY(layer)

    def __call__(self, input: Tensor, weight: Tensor, bias: Tensor | None) -> Tensor:
        x = input._used_by(self) if type(input) is PendingConv else input
        is_special = _is_transformed() or _is_in_own_function() or self._has_hooks()
        if is_special or GEOMETRY(self.layer) != self._geometry or not self._fits(x, weight, bias):
            kind: type[nn.Conv2d] = type(self.layer)
            plain: Tensor = kind._conv_forward(self.layer, x, weight, bias)
            return plain
        copy: Any = weight.clone(memory_format=torch.contiguous_format)
        copy.origin = weight, None if weight.is_inference() else weight._version
        operands = x.clone(), copy, None if bias is None else bias.clone()
        return PendingConv(self, operands, has_relu=False)

    def _has_hooks(self) -> bool:
        for part in self._parts:
            if part._backward_hooks or part._backward_pre_hooks:
                return True
            for hook in part._forward_hooks.values():
                if not str(getattr(hook, "__module__", "")).startswith("flame.methods."):
                    return True  # flame's own only count passes
        return bool(nn.modules.module._has_any_global_hook())  # type: ignore[no-untyped-call]

    def _fits(self, x: Tensor, weight: Tensor, bias: Tensor | None) -> bool:
        for each in (x, weight) if bias is None else (x, weight, bias):
            is_plain = type(each) in (Tensor, nn.Parameter) and each.layout == torch.strided
            if not (is_plain and each.is_cpu and each.dtype == torch.float32):
                return False
        if self.is_for_training and not (torch.is_grad_enabled() and weight.requires_grad):
            return False
        outputs, inputs, side, _ = self._shape
        is_as_built = weight.shape == self._shape and (bias is None or bias.shape == (outputs,))
        are_pictures = x.dim() == 4 and x.shape[1] == inputs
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
    """A convolution that hasn't been computed. is_bypassed: a result was made without it."""

    def __new__(cls, *_: Any, **__: Any) -> Any:
        return Tensor._make_wrapper_subclass(cls, (1,))

    def __init__(
        self, owner: FusedForward, operands: tuple[Tensor, Any, Any], has_relu: bool
    ) -> None:
        self.owner, self.operands, self.has_relu = owner, operands, has_relu
        self.has_graph, self.is_bypassed = torch.is_grad_enabled(), False

    @classmethod
    def __torch_function__(cls, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        is_first = args and type(args[0]) is cls
        if is_first and (result := args[0]._fused(func, args[1:], kwargs)) is not None:
            return result
        args, kwargs = map_tensors(
            lambda each: each._used_by(func) if type(each) is cls else each, (args, kwargs)
        )
        return func(*args, **kwargs)

    @classmethod
    def __torch_dispatch__(cls, func: Any, *_: Any, **__: Any) -> NoReturn:  # type: ignore[override]
        _refuse(f"reaches `{func}` outside of Python")

    def _fused(self, func: Any, args: Any, kwargs: Any) -> Tensor | None:
        has_other_mode = self.has_graph != torch.is_grad_enabled() or _is_transformed()
        if "_computed" in vars(self) or has_other_mode or _is_in_own_function():
            return None
        if func in RELUS and kwargs.get("inplace"):
            self.has_relu = True
            return self
        if func in RELUS:
            self.is_bypassed = True
            return PendingConv(self.owner, self.operands, has_relu=True)
        x, weight, _ = self.operands
        is_pooled = func in POOLINGS and _halves(*args, **kwargs)
        if not (
            is_pooled and (kernel := kernel_for(weight.shape, x.shape[2:], self.owner.padding))
        ):
            return None
        self.is_bypassed = True
        self.owner.uses.add("pooled")
        y: Tensor = ConvPool.apply(kernel, *self.operands)  # type: ignore[no-untyped-call]
        # A ReLU keeps its result for the gradient, but that of a pooling may be changed in place.
        return functional.threshold(y, 0, 0) if self.has_relu else y

    def _used_by(self, func: Any) -> Tensor:
        self.owner.uses.add("otherwise")
        if self.has_graph and _is_in_own_function():
            _refuse("goes into an `autograd.Function`")
        if self.is_bypassed and func in ON_GRADIENT:
            _refuse("is asked for its gradient")
        return self._computed

    @cached_property
    def _computed(self) -> Tensor:
        with torch.inference_mode(False), torch.autocast("cpu", enabled=False):
            y = plain_conv(*self.operands, self.owner.padding, self.operands[1].origin)
            return y.relu() if self.has_relu else y


def _refuse(use: str) -> NoReturn:
    raise ConfigError(f"the result of a fused convolution {use}", "set `kernels: plain`")
