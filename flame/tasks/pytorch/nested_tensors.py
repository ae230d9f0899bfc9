"""Tensors inside tuples, lists and mappings, as batches and outputs have them."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import fields, is_dataclass
from functools import reduce
from hashlib import blake2b
from typing import Any

import torch
from torch import Tensor

Path = tuple[int | str, ...]
"""The place of a value in a batch: the keys and positions that lead to it."""


def map_tensors(change: Callable[..., Any], first: Any, *others: Any) -> Any:
    """Return `first` with each tensor changed. `change` also gets its counterparts in `others`."""
    if isinstance(first, Tensor):
        return change(first, *others)
    if is_dataclass(first) and not isinstance(first, type):  # such as a `ModelOutput`
        names = [each.name for each in fields(first) if each.init]
        plain = [{name: getattr(each, name) for name in names} for each in (first, *others)]
        return type(first)(**map_tensors(change, *plain))
    if isinstance(first, Mapping):
        return {
            name: map_tensors(change, value, *(each[name] for each in others))
            for name, value in first.items()
        }
    if isinstance(first, tuple | list) and any(True for _ in tensors(first)):
        parts = [map_tensors(change, *each) for each in zip(first, *others, strict=True)]
        return type(first)(*parts) if hasattr(first, "_fields") else type(first)(parts)
    return first


def tensors(nested: Any) -> Iterator[Tensor]:
    """Yield all tensors, in order."""
    if isinstance(nested, Tensor):
        yield nested
    elif isinstance(nested, Mapping | tuple | list):
        for each in nested.values() if isinstance(nested, Mapping) else nested:
            yield from tensors(each)
    elif is_dataclass(nested):
        yield from tensors([getattr(nested, each.name) for each in fields(nested)])


def paired_tensors(first: Any, second: Any) -> Iterator[tuple[Tensor, Tensor]]:
    """Yield the tensors of two batches: those of dicts by their keys, and others by position."""
    if isinstance(first, Mapping) and isinstance(second, Mapping):
        for key in first.keys() & second.keys():
            yield from paired_tensors(first[key], second[key])
    elif isinstance(first, tuple | list) and isinstance(second, tuple | list):
        for pair in zip(first, second, strict=False):
            yield from paired_tensors(*pair)
    else:
        yield from zip(tensors(first), tensors(second), strict=False)


def items_of(nested: Any) -> Iterable[tuple[Any, Any]]:
    """Return the keys and values of a container, in the order of `map_tensors`."""
    if is_dataclass(nested) and not isinstance(nested, type):
        return [(part.name, getattr(nested, part.name)) for part in fields(nested) if part.init]
    if isinstance(nested, Mapping):
        return nested.items()
    return enumerate(nested) if isinstance(nested, tuple | list) else ()


def tensors_by_path(nested: Any, path: Path = ()) -> Iterator[tuple[Path, Tensor]]:
    """Yield all tensors with their places, in order."""
    if isinstance(nested, Tensor):
        yield path, nested
    elif items := items_of(nested):
        for key, part in items:
            yield from tensors_by_path(part, (*path, key))
    elif isinstance(logits := getattr(nested, "logits", None), Tensor) and not path:
        yield ("logits",), logits


def at_path(nested: Any, path: Path) -> Any:
    """Return the value at a place. A bare tensor stands for any, as evaluation may return one."""
    for key in () if isinstance(nested, Tensor) else path:
        is_attribute = isinstance(key, str) and not isinstance(nested, Mapping)
        nested = getattr(nested, str(key)) if is_attribute else nested[key]
    return nested


def attribute(module: Any, name: str) -> Any:
    """Return a part of a module by its dotted name. A scripted module has no `get_buffer`."""
    return reduce(getattr, name.split(".") if name else (), module)


def is_scripted(module: Any) -> bool:
    """Such a module takes no hooks. torch is removing TorchScript, so its class may be gone."""
    return isinstance(module, getattr(torch.jit, "ScriptModule", ()))


def name_of(path: Path) -> str:
    """Return how a message calls an output."""
    return "`outputs" + "".join(f"[{key!r}]" for key in path) + "`" if path else "the output"


def inner_tensors(tensor: Tensor) -> list[Tensor]:
    """Return the tensor, or those that it wraps, such as the integers and scales of torchao."""
    flatten = getattr(tensor, "__tensor_flatten__", None)
    if flatten is None:
        return [tensor]
    return [part for name in flatten()[0] for part in inner_tensors(getattr(tensor, name))]


def are_equal(one: Tensor, other: Tensor) -> bool:
    """Whether two tensors have the same values, where NaN equals NaN."""
    if (one.shape, one.dtype, one.device) != (other.shape, other.dtype, other.device):
        return False
    if (parts := inner_tensors(one))[0] is not one:
        return all(map(are_equal, parts, inner_tensors(other), strict=False))
    one, other = one.detach().to_dense(), other.detach().to_dense()
    return torch.equal(one, other) or bool(((one == other) | (one.isnan() & other.isnan())).all())


def is_plain(values: Tensor) -> bool:
    """Whether the values are on the host, and neither `torch.func` nor a mode follows them."""
    try:
        is_followed = (
            torch._C._are_functorch_transforms_active() or torch._C._len_torch_dispatch_stack()
        )
    except AttributeError:  # a later torch may lack these private names
        return False
    return type(values) is Tensor and values.is_cpu and not is_followed


def size_of(nested: Any) -> int:
    """Return the bytes of all tensors."""
    return sum(each.numel() * each.element_size() for each in tensors(nested))


def widened(values: Tensor) -> Tensor:
    """Return floats of 16 bits as float32, which NumPy has, and in which sums are precise."""
    return values.float() if values.dtype in (torch.bfloat16, torch.float16) else values


def bytes_of(values: Tensor) -> memoryview:
    """Return the bytes of a tensor of any dtype, in C order."""
    flat = values.detach().cpu().to_dense().contiguous().view(-1)
    return flat.as_strided(flat.shape, (1,)).view(torch.uint8).numpy().data


def digest(blocks: Iterable[Tensor]) -> str:
    """Return a digest of the dtypes, shapes and values."""
    hasher = blake2b(digest_size=16)
    for block in blocks:
        hasher.update(block_head(str(block.dtype).removeprefix("torch."), tuple(block.shape)))
        hasher.update(bytes_of(block))
    return hasher.hexdigest()


def block_head(dtype: object, shape: tuple[int, ...]) -> bytes:
    """Return what `digest` hashes before the values of a block."""
    return f"{dtype}{shape}".encode()
