"""What each of torch's operations counts as: its kind, its FLOPs, and the bytes that it moves.

Everything follows from shapes. torch's own FLOP counter isn't used: it counts nothing for the CPU's
fused LSTM and attention, and the backward pass of a grouped convolution as if it had one group.
"""

from collections.abc import Callable, Sequence
from functools import cache
from math import prod
from typing import Any, NamedTuple

import torch
from torch import Tensor

from flame.hardware.counts import OperationKind
from flame.tasks.pytorch.nested_tensors import inner_tensors

Arguments = Sequence[Any]
SEQUENCES = (list, tuple)


class Operation(NamedTuple):
    """One call. scratch: bytes that its kernel needs beside its arguments and results."""

    kind: OperationKind
    flops: int
    moved: int
    scratch: int = 0


def tensors_in(nested: Any) -> list[Tensor]:
    if isinstance(nested, Tensor):
        return [nested]
    found = []
    for item in nested if isinstance(nested, SEQUENCES) else ():
        if isinstance(item, Tensor):
            found.append(item)
        elif isinstance(item, SEQUENCES):
            found += tensors_in(item)
    return found


def dense_parts(tensor: Tensor) -> tuple[Tensor, ...]:
    """Return the tensors with memory of their own that a tensor consists of."""
    if (parts := inner_tensors(tensor))[0] is not tensor:
        return tuple(parts)
    if tensor.layout == torch.strided:
        return () if tensor._is_zerotensor() or tensor.is_nested else (tensor,)
    if tensor.is_sparse:
        return tensor._indices(), tensor._values()
    return (tensor.values(),) if tensor.is_sparse_csr else ()


def bytes_in(nested: Any) -> int:
    total = 0
    for tensor in tensors_in(nested):
        for part in dense_parts(tensor):
            total += part.nbytes if part.is_contiguous() else _bytes_without_repeats(part)
    return total


def _bytes_without_repeats(tensor: Tensor) -> int:
    """A value that is broadcast is read from the cache, so it counts once."""
    axes = zip(tensor.shape, tensor.stride(), strict=True)
    return tensor.element_size() * prod(size for size, stride in axes if stride)


# ---- operations with FLOPs


def _product(args: Arguments, out: Any) -> Operation:
    *_, left, right = tensors_in(args)
    columns = right.shape[-1] if right.dim() > 1 else 1
    entries = left._nnz() if left.layout != torch.strided else left.numel()
    kind: OperationKind = "attention" if left.dim() == 3 else "product"
    return Operation(kind, 2 * entries * columns, bytes_in((args, out)))


def _convolution_of(
    x: Tensor, weight: Tensor, y: Tensor, transposed: bool, groups: int
) -> Operation:
    flops = 2 * (x if transposed else y).numel() * prod(weight.shape[1:])
    size = bytes_in((x, weight, y))
    # The kernels of CPUs first copy their tensors into a layout of their own, and the weights'
    # takes longest.
    moved = size + 2 * bytes_in(weight)
    return Operation("grouped" if groups > 1 else "convolution", flops, moved, size)


def _convolution(args: Arguments, out: Any) -> Operation:
    forward = _convolution_of(args[0], args[1], out, args[6], args[8])
    return forward._replace(scratch=max(bytes_in(args[:2]), bytes_in(out)))


def _convolution_backward(args: Arguments, out: Any) -> Operation:
    forward = _convolution_of(args[1], args[2], args[0], args[7], args[9])
    gradients = sum(
        args[10][:2]
    )  # of the input and of the weight, each as much as the forward pass
    flops, moved, weight = gradients * forward.flops, gradients * forward.moved, args[2]
    if args[10][1] and forward.kind == "grouped" and weight.shape[-1] > 3:
        # oneDNN has no kernel for this gradient, so it copies the input once for each tap.
        unfolded = bytes_in(args[0]) * prod(weight.shape[2:])
        return Operation("unfolded", flops, moved + unfolded, forward.scratch)
    return forward._replace(flops=flops, moved=moved)


def _attention_flops(query: Tensor, key: Tensor, value: Tensor) -> int:
    """Scores and their products with the values. A causal mask isn't taken to save anything."""
    return 2 * prod(query.shape[:-1]) * key.shape[-2] * (query.shape[-1] + value.shape[-1])


def _attention(args: Arguments, out: Any) -> Operation:
    return Operation("attention", _attention_flops(*args[:3]), bytes_in((args[:3], out[0])))


def _attention_backward(args: Arguments, out: Any) -> Operation:
    return Operation("attention", 2 * _attention_flops(*args[1:4]), bytes_in((args[:5], out)))


def _lstm(args: Arguments, out: Any) -> Operation:
    """One layer in one direction. The weights stay in the cache from step to step."""
    x, input_weights, recurrent_weights = args[:3]
    rows, gates = prod(x.shape[:-1]), input_weights.shape[0]
    flops = 2 * rows * (input_weights.numel() + recurrent_weights.numel())
    activations = rows * gates * x.element_size()
    weights = bytes_in((input_weights, recurrent_weights))
    return Operation("recurrent", flops, bytes_in(x) + weights + 4 * activations, activations)


def _lstm_backward(args: Arguments, out: Any) -> Operation:
    forward = _lstm(args, out)
    return forward._replace(flops=2 * forward.flops, moved=2 * forward.moved)


def _bilinear(args: Arguments, out: Any) -> Operation:
    """`nn.Bilinear` and its gradients: for each output, a product of the first two tensors."""
    shapes = []
    for tensor, expanded in zip(args[:3], args[3:6], strict=True):
        shape = [*tensor.shape]
        for axis in sorted(expanded):
            shape.insert(axis, 1)
        shapes.append(shape)
    flops = 2 * prod(map(max, *shapes, strict=False))
    return Operation("product", flops, bytes_in((args[:3], out)))


def _embedding_bag(args: Arguments, out: Any) -> Operation:
    table, indices = args[:2]
    rows = indices.numel() * table.shape[1] * table.element_size()
    return Operation("copy", 0, rows + bytes_in((indices, out[0])))


FORMULAS: dict[str, Callable[[Arguments, Any], Operation]] = {
    **dict.fromkeys(
        ("mm", "addmm", "bmm", "baddbmm", "addbmm", "mv", "addmv", "dot", "vdot"), _product
    ),
    "_trilinear": _bilinear,
    **dict.fromkeys(("_embedding_bag", "_embedding_bag_forward_only"), _embedding_bag),
    "convolution": _convolution,
    "_convolution": _convolution,
    "convolution_backward": _convolution_backward,
    "_scaled_dot_product_flash_attention_for_cpu": _attention,
    "_scaled_dot_product_flash_attention_for_cpu_backward": _attention_backward,
    "mkldnn_rnn_layer": _lstm,
    "mkldnn_rnn_layer_backward": _lstm_backward,
}


def kept_for_backward(name: str, args: Arguments, out: Any) -> tuple[Tensor, int] | None:
    """Return a result whose size depends on the host's libraries, and the size to count."""
    if name == "mkldnn_rnn_layer" and out[3] is not None:
        # It reserves more, but touches only its four gates, and two states with their gradients.
        output = bytes_in(out[0])
        return out[3], 4 * output + 4 * max(bytes_in(args[0]), output)
    return None


# ---- operations that are priced by their bytes

FREE = """empty empty_like empty_strided new_empty new_empty_strided lift_fresh detach alias
    _unsafe_view _local_scalar_dense _efficientzerotensor set resize is_same_size sym_size squeeze
    unsqueeze transpose t as_strided unsafe_split _has_same_storage_numel _indices _values _nnz
    sparse_dim dense_dim is_coalesced _coalesced _assert_tensor_metadata _assert_async promote_types
    _sparse_coo_tensor_with_dims_and_tensors
    profiler::_record_function_enter_new profiler::_record_function_exit"""
PICKING = """embedding index index_select gather take masked_select _unsafe_index nll_loss_forward
    sparse_mask"""
"""These read only as much of their first argument as they return."""
BY_NAME: dict[OperationKind, str] = {
    "function": """exp exp2 expm1 log log2 log10 log1p tanh sigmoid gelu silu mish elu celu softplus
        erf erfinv sin cos tan atan atan2 log_sigmoid_forward glu logsumexp logaddexp
        _softmax _safe_softmax _log_softmax binary_cross_entropy binary_cross_entropy_with_logits
        gelu_backward silu_backward mish_backward elu_backward softplus_backward glu_backward
        log_sigmoid_backward _log_softmax_backward_data binary_cross_entropy_backward xlogy""",
    "copy": f"""{PICKING} copy _to_copy clone cat stack repeat roll flip constant_pad_nd zeros
        ones full zero fill zeros_like ones_like full_like new_zeros new_ones new_full
        arange linspace eye
        scalar_tensor tril triu slice_backward select_backward as_strided_scatter slice_scatter
        select_scatter diagonal_backward unfold_backward embedding_dense_backward index_put
        _index_put_impl index_add index_copy index_fill scatter scatter_add scatter_reduce
        masked_scatter nll_loss_backward nll_loss2d_forward nll_loss2d_backward im2col col2im
        pixel_shuffle pixel_unshuffle channel_shuffle repeat_interleave _pack_padded_sequence
        _new_zeros_with_same_feature_meta _to_dense _to_sparse _coalesce lift_fresh_copy
        reflection_pad1d reflection_pad2d reflection_pad1d_backward reflection_pad2d_backward
        replication_pad1d replication_pad2d replication_pad1d_backward
        replication_pad2d_backward _embedding_bag_backward""",
    "elementwise": """sum mean prod max min amax amin aminmax argmax argmin any all var std var_mean
        std_mean norm linalg_vector_norm cumsum cumprod nonzero count_nonzero equal isin where
        masked_fill floor_divide rsub hardtanh hardtanh_backward hardswish hardswish_backward
        hardsigmoid hardsigmoid_backward leaky_relu leaky_relu_backward _prelu_kernel
        _prelu_kernel_backward threshold threshold_backward _softmax_backward_data mse_loss
        mse_loss_backward smooth_l1_loss smooth_l1_loss_backward huber_loss huber_loss_backward
        native_dropout_backward bincount""",
}
BY_PART_OF_NAME: dict[OperationKind, tuple[str, ...]] = {
    "norm": ("batch_norm", "layer_norm", "group_norm", "rms_norm", "weight_norm"),
    "pooling": ("_pool", "upsample_"),
    "elementwise": ("_foreach_", "_fused_"),
}
_KIND_OF = {name: kind for kind, names in BY_NAME.items() for name in names.split()}
_FREE, _PICKING = frozenset(FREE.split()), frozenset(PICKING.split())


@cache
def name_of(op: Any) -> str:
    """Return `add` for `aten::add_.Tensor`. An operation of another library keeps its prefix."""
    return str(op._schema.name).removeprefix("aten::").removesuffix("_")


@cache
def is_free(op: Any) -> bool:
    """Whether an operation touches no values, as a view does."""
    return bool(op.is_view or torch.Tag.inplace_view in op.tags or name_of(op) in _FREE)


@cache
def kind_by_bytes(op: Any) -> OperationKind | None:
    """Return the kind of an operation without FLOPs; None if flame doesn't know what it does."""
    name = name_of(op)
    if name in _KIND_OF:
        return _KIND_OF[name]
    for kind, parts in BY_PART_OF_NAME.items():
        if any(part in name for part in parts):
            return kind
    if torch.Tag.nondeterministic_seeded in op.tags:
        return "random"
    functional = getattr(torch.ops.aten, name, None)  # the variants in place often lack the tag
    variants = [getattr(functional, each) for each in functional.overloads()] if functional else []
    is_pointwise = any(torch.Tag.pointwise in variant.tags for variant in (op, *variants))
    return "elementwise" if is_pointwise else None


def operation_of(op: Any, args: Arguments, out: Any) -> Operation | None:
    """Return what a call counts as; None if flame can't count it."""
    name = name_of(op)
    if name in FORMULAS:
        return FORMULAS[name](args, out)
    kind = kind_by_bytes(op)
    if kind is None:
        return None
    if name in ("add", "sub") and out is args[0] and getattr(args[1], "is_sparse", False):
        return Operation(kind, 0, 3 * bytes_in(args[1]))  # the other rows aren't touched
    if name in _PICKING:
        return Operation(kind, 0, bytes_in(args[1:]) + 2 * bytes_in(out))
    if kind == "random" or name.endswith("_like") or name.startswith(("new_", "zero", "fill")):
        return Operation(kind, 0, bytes_in(out))  # their arguments only give the shape
    return Operation(kind, 0, bytes_in((args, out)))
