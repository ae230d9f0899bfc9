"""Convolutions whose output is one pixel, without the weights that only ever meet padding.

On pictures of 32 x 32, the last stage of a ResNet for ImageNet has maps of one pixel. Eight of the
nine weights of each 3 x 3 kernel then multiply zeros, and their gradient is zero. torch computes
all of that, and rearranges these weights in every pass.

Leaving out zeros changes no sum, but torch may add in another order for the smaller kernel. So each
shape is first tried on random numbers, and a result is cropped only if all its bits agree.
"""

from functools import cache
from math import isfinite
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn

SMALLEST = 1 << 18
"""Number of values in a weight below which cropping would cost more than it saves."""
FEWEST_CHANNELS = 2
"""The trial fixes the first channel of its input and of its gradient, so it needs another one."""
ALIGNMENT = 64
"""Of the tensors that torch allocates, in bytes. A trial says nothing about other addresses."""
CROPPED = (2, 2), (0, 0)
"""Stride and padding for a cropped kernel. Any stride gives the same single pixel, but with stride
1 torch has a routine of its own for kernels of 1 x 1, which adds in another order.
"""

Pair = tuple[int, ...]


class Plan(NamedTuple):
    """The settings of a layer, and which results are cropped besides the weight's gradient."""

    stride: Pair
    padding: Pair
    crops_output: bool = True
    crops_input_gradient: bool = True

    def used(self, weight: Tensor, x: Tensor) -> Tensor:
        """Return a view of the weights that meet x."""
        (top, left), (height, width) = self.padding, x.shape[2:]
        return weight[:, :, top : top + height, left : left + width]

    def kernel(self, weight: Tensor, x: Tensor) -> Tensor:
        """Return a copy of them in the layout of x."""
        layout = torch.contiguous_format if x.stride(3) == 1 else torch.channels_last
        return self.used(weight, x).clone(memory_format=layout)

    def weight_gradient(self, gradient: Tensor, x: Tensor, weight: Tensor) -> Tensor:
        of_weight = torch.zeros_like(weight)
        rows = gradient.flatten(1).clone(memory_format=torch.contiguous_format)
        used = self.used(of_weight, x)
        used.copy_((rows.T @ x.flatten(1)).view(used.shape))
        return of_weight


def convolve(layer: nn.Conv2d, x: Tensor) -> Tensor | None:
    """Return the layer's output; None where torch should compute it."""
    weight, padding = layer.weight, layer.padding
    if isinstance(padding, str) or not any(padding) or layer.padding_mode != "zeros":
        return None
    axes = zip(x.shape[2:], weight.shape[2:], layer.stride, padding, strict=False)
    for pixels, kernel, stride, margin in axes:
        has_one_output = 0 <= pixels + 2 * margin - kernel < stride
        if not has_one_output or margin + pixels > kernel:
            return None
    if layer.bias is not None or layer.groups != 1 or layer.dilation != (1, 1):
        return None
    is_plain = type(weight) is nn.Parameter and weight.is_cpu and weight.dtype == torch.float32
    if not (is_plain and weight.requires_grad and weight.is_contiguous()):
        return None
    if min(weight.shape[:2]) < FEWEST_CHANNELS:
        return None
    if x.shape[1] != weight.shape[1] or x.data_ptr() % ALIGNMENT:
        return None
    layouts = (x.shape, x.stride()), (weight.shape, weight.stride())
    plan = tried(Plan(tuple(layer.stride), tuple(padding)), *layouts, _switches())
    if plan is None:
        return None
    return _Cropped.apply(x, weight, plan)  # type: ignore[no-any-return,no-untyped-call]


def _switches() -> tuple[object, ...]:
    """Return the settings by which torch chooses its routines. Older versions have fewer."""
    mkldnn: Any = torch.backends.mkldnn
    operators = [getattr(mkldnn, name) for name in ("conv", "matmul") if hasattr(mkldnn, name)]
    return mkldnn.enabled, *(operator.fp32_precision for operator in operators)


@cache
def tried(
    plan: Plan, inputs: tuple[Pair, Pair], weights: tuple[Pair, Pair], switches: object
) -> Plan | None:
    """Return what can be cropped with torch's own bits on this host; None if it isn't worth it.

    inputs, weights: shape and strides.
    switches: those of torch for which the answer holds.
    """
    generator = torch.Generator().manual_seed(0)
    x, weight = (
        torch.empty_strided(*layout, dtype=torch.float32, device="cpu").uniform_(
            -1, 1, generator=generator
        )
        for layout in (inputs, weights)
    )
    x[:, 0] = 0  # with the negative gradient below, this shows the sign of a sum of zeros
    output = torch.conv2d(x, weight, None, plan.stride, plan.padding)
    gradient = torch.empty_like(output).uniform_(-1, 1, generator=generator)
    gradient[:, 0] = -1
    of_x, of_weight = _gradients(gradient, x, weight, plan.stride, plan.padding, (True, True))
    cropped_of_weight = plan.weight_gradient(gradient, x, weight)
    if not _has_same_bits(of_weight.flatten(), cropped_of_weight.flatten()):
        return None
    kernel = plan.kernel(weight, x)
    cropped_of_x, _ = _gradients(gradient, x, kernel, *CROPPED, (True, False))
    return plan._replace(
        crops_output=_has_same_bits(output, torch.conv2d(x, kernel, None, *CROPPED)),
        crops_input_gradient=_has_same_bits(of_x, cropped_of_x),
    )


def _has_same_bits(own: Tensor, ours: Tensor) -> bool:
    """Strides count too, since the next layer chooses its routine by them."""
    are_equal = torch.equal(own.view(torch.int32), ours.view(torch.int32))
    return are_equal and own.stride() == ours.stride()


def _gradients(
    gradient: Tensor,
    x: Tensor,
    weight: Tensor,
    stride: Pair,
    padding: Pair,
    needed: tuple[bool, ...],
) -> tuple[Any, Any]:
    """Return torch's own gradients of x and of the weight; None for one that isn't needed."""
    settings = None, stride, padding, (1, 1), False, (0, 0), 1, (*needed, False)
    of_x, of_weight, _ = torch.ops.aten.convolution_backward.default(gradient, x, weight, *settings)
    return of_x if needed[0] else None, of_weight if needed[1] else None


class _Cropped(torch.autograd.Function):
    """Zero times infinity isn't zero, so a model that has diverged gets the whole convolution."""

    @staticmethod
    def forward(ctx: Any, x: Tensor, weight: Tensor, plan: Plan) -> Tensor:
        kernel = plan.kernel(weight, x)
        output = torch.conv2d(x, kernel, None, *CROPPED) if plan.crops_output else None
        if output is None or not _is_finite(output):
            output = torch.conv2d(x, weight, None, plan.stride, plan.padding)
        ctx.save_for_backward(x, weight, kernel)
        ctx.set_materialize_grads(False)  # for an optimizer, no gradient isn't a gradient of zero
        ctx.plan, ctx.is_finite = plan, _is_finite(output)
        return output

    @staticmethod
    def backward(ctx: Any, gradient: Tensor | None) -> tuple[Tensor | None, Tensor | None, None]:
        if gradient is None:
            return None, None, None
        (x, weight, kernel), plan = ctx.saved_tensors, ctx.plan
        needs_x = ctx.needs_input_grad[0]
        whole = weight, plan.stride, plan.padding
        is_differentiated_again = torch.is_grad_enabled()
        if is_differentiated_again or not (ctx.is_finite and _is_finite(gradient)):
            return *_gradients(gradient, x, *whole, (needs_x, True)), None
        of_x = None
        if needs_x:
            cropped = kernel, CROPPED[0], CROPPED[1]
            convolution: tuple[Tensor, Pair, Pair] = cropped if plan.crops_input_gradient else whole
            of_x, _ = _gradients(gradient, x, *convolution, (True, False))
        return of_x, plan.weight_gradient(gradient, x, weight), None


def _is_finite(values: Tensor) -> bool:
    try:
        return isfinite(values.sum().item())
    except RuntimeError:  # a batch of gradients under `vmap` has no single sum
        return False
