"""A convolution and its pooling of 2 x 2 as one operation of torch, computed by conv_pool.c."""

from array import array
from collections.abc import Sequence
from ctypes import CDLL, c_int, c_void_p
from functools import cache, partial
from itertools import compress
from pathlib import Path
from typing import Any

import torch
from torch import Tensor
from torch.nn.functional import conv2d, max_pool2d
from torch.nn.grad import conv2d_input, conv2d_weight

from flame.tensors.compiling import compiled_library

SOURCE = Path(__file__).with_suffix(".c")
SIGNATURES = {"forward": (c_int, *[c_void_p] * 5), "backward": (c_int, *[c_void_p] * 6)}


class ConvPoolKernel:
    """The kernel for weights and pictures of one shape each."""

    def __init__(self, library: CDLL, weight: torch.Size, sides: torch.Size, padding: int) -> None:
        outputs, inputs, side, _ = weight
        windows = [(each + 2 * padding - side + 1) // 2 for each in sides]
        self.padding, self._library, self._result = padding, library, (outputs, *windows)
        self._sizes = (*sides, padding, *windows, (sides[1] + 2 * padding) * inputs)

    def forward(self, x: Tensor, weight: Tensor, bias: Tensor | None) -> tuple[Tensor, Tensor]:
        """Return the result, in the layout of x, and where the patch of each value starts."""
        layout = torch.channels_last if x.stride(1) == 1 else torch.contiguous_format
        shape = x.shape[0], *self._result
        y = torch.empty(shape, dtype=x.dtype, device="cpu", memory_format=layout)
        starts = x.new_empty(shape, dtype=torch.int32)
        self._call("forward", x, [y], [weight, bias, starts])
        return y, starts

    def backward(
        self, x: Tensor, weight: Tensor, starts: Tensor, dy: Tensor, needs_dx: bool
    ) -> tuple[Any, Tensor, Tensor]:
        dx = torch.empty_like(x) if needs_dx else None
        dweight, dbias = x.new_empty(weight.shape), x.new_empty(weight.shape[0])
        self._call("backward", x, [dy, dx], [weight, starts, dweight, dbias])
        return dx, dweight, dbias

    def _call(self, name: str, x: Tensor, strided: Sequence[Any], dense: Sequence[Any]) -> None:
        sizes, tensors = array("q", (x.shape[0], *self._sizes)), array("q")
        for each in (x, *strided):
            tensors.extend((0,) * 5 if each is None else (each.data_ptr(), *each.stride()))
        pointers = (None if each is None else each.data_ptr() for each in dense)
        if getattr(self._library, name)(
            sizes.buffer_info()[0], tensors.buffer_info()[0], *pointers
        ):
            raise MemoryError


@cache
def _library_for(outputs: int, inputs: int, side: int) -> CDLL | None:
    shape = f"-DOUTPUTS={outputs}", f"-DINPUTS={inputs}", f"-DSIDE={side}"
    return compiled_library(SOURCE, SIGNATURES, ("-O2", "-ffp-contract=fast", *shape))


@cache
def kernel_for(weight: torch.Size, sides: torch.Size, padding: int) -> ConvPoolKernel | None:
    """Return a kernel that agrees with torch on a fixed input; None if there is none."""
    if not hasattr(torch._C, "_has_storage") or (library := _library_for(*weight[:3])) is None:
        return None
    kernel = ConvPoolKernel(library, weight, sides, padding)
    # Small whole numbers have many ties, and their sums are exact in any order.
    draw = partial(torch.randint, -2, 3, generator=torch.Generator().manual_seed(0))
    x, filters, bias = (draw(each).float() for each in ((2, weight[1], *sides), weight, weight[:1]))
    y, starts = kernel.forward(x, filters, bias)
    found = y, *kernel.backward(x, filters, starts, dy := draw(y.shape).float(), True)
    expected = _by_torch(x.double(), filters.double(), bias.double(), dy.double(), padding)
    return kernel if all(map(torch.equal, map(Tensor.double, found), expected)) else None


def _by_torch(x: Tensor, weight: Tensor, bias: Tensor, dy: Tensor, padding: int) -> list[Tensor]:
    """Return result and gradients without autograd, which the caller may be recording."""
    whole = conv2d(x, weight, bias, padding=padding).contiguous()
    y, places = max_pool2d(whole, 2, return_indices=True)
    whole.zero_().flatten(2).scatter_(2, places.flatten(2), dy.flatten(2))
    dx = conv2d_input(x.shape, weight, whole, padding=padding)  # type: ignore[no-untyped-call]
    dweight = conv2d_weight(x, weight.shape, whole, padding=padding)  # type: ignore[no-untyped-call]
    return [y, dx, dweight, dy.sum((0, 2, 3))]


def _present(copy: Tensor, weight: Tensor, version: int | None) -> Tensor:
    """Return a weight as torch's backward pass reads it, with any change made through `.data`."""
    return (copy if version is None or version != weight._version else weight).data.contiguous()


def plain_conv(x: Tensor, copy: Tensor, bias: Tensor | None, padding: int, origin: Any) -> Tensor:
    """Convolve with torch. origin: the weight that was copied, and its version at that time."""
    y = conv2d(x, saved := copy.clone(), bias, padding=padding)
    if y.grad_fn:
        y.grad_fn.register_prehook(lambda _: setattr(saved, "data", _present(copy, *origin)))
    return y


class ConvPool(torch.autograd.Function):
    """Takes a kernel, pictures, and a contiguous weight (with `origin`) and bias, in float32."""

    @staticmethod
    def forward(ctx: Any, kernel: ConvPoolKernel, *operands: Any) -> Tensor:
        y, starts = kernel.forward(*operands)
        ctx.kernel, ctx.origin = kernel, operands[1].origin
        ctx.save_for_backward(*operands, starts)
        return y

    @staticmethod
    def backward(ctx: Any, dy: Tensor) -> tuple[Tensor | None, ...]:
        (x, weight, bias, starts), needed = ctx.saved_tensors, ctx.needs_input_grad[1:]
        is_recorded = torch.is_grad_enabled()  # for a second derivative
        if is_recorded or not torch._C._has_storage(dy):  # batched gradients have none
            with torch.enable_grad():
                y = max_pool2d(plain_conv(x, weight, bias, ctx.kernel.padding, ctx.origin), 2)
            wanted = [*compress((x, weight, bias), needed)]
            found = iter(torch.autograd.grad(y, wanted, dy, create_graph=is_recorded))
        else:
            weight = _present(weight, *ctx.origin).view(weight.shape).to(weight)  # C checks nothing
            found = compress(ctx.kernel.backward(x, weight, starts, dy, needed[0]), needed)
        return None, *(next(found) if each else None for each in needed)
