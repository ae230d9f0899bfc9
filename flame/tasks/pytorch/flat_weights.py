"""The parameters and buffers of a module, to and from flat vectors.

Theta is the trainable parameters, concatenated, in float32 or wider. A tied parameter counts once.
What else training changes (the statistics of batch norm, a moving average) is a second vector.
All other buffers stay where they are, and start each request with their first values.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import reduce

import torch
from torch import Tensor, nn

from flame.core import tensor as core
from flame.errors import ConfigError
from flame.tasks.device import Device
from flame.tasks.pytorch.nested_tensors import (
    attribute,
    bytes_of,
    inner_tensors,
    is_plain,
    size_of,
    tensors,
    widened,
)
from flame.tasks.pytorch.norm_layers import norms_among
from flame.vectors import Layout, Vector, same_bytes

SAVED_FROZEN_BYTES = 64 << 20
"""Frozen parameters above this size aren't saved with each run: they are a pretrained base."""
HOLLOW = "is_hollow"


def is_hollow(tensor: Tensor) -> bool:
    """Whether a tensor only has a shape, in a model that is priced (`counting.meta_device`)."""
    return hasattr(tensor.untyped_storage(), HOLLOW)


def suits_fused_step(tensor: Tensor) -> bool:
    """torch's fused optimizers walk through the memory, whatever a tensor's strides are."""
    return is_plain(tensor.data) and tensor.dtype == torch.float32 and tensor.is_contiguous()


def suits_gpu_step(tensor: Tensor) -> bool:
    """Whether a parameter may take the fused steps of a GPU."""
    return type(tensor) is nn.Parameter and tensor.dtype == torch.float32 and tensor.is_contiguous()


def copy_all(targets: Sequence[Tensor], sources: Sequence[Tensor]) -> None:
    """Copy tensors into others. Those of one dtype take a single kernel on a GPU."""
    by_dtype = defaultdict[torch.dtype, list[tuple[Tensor, Tensor]]](list)
    for pair in zip(targets, sources, strict=True):
        by_dtype[pair[0].dtype].append(pair)
    with torch.set_grad_enabled(False):
        for pairs in by_dtype.values():
            into, values = zip(*pairs, strict=True)
            torch._foreach_copy_(into, values)


class Parameters:
    """The trainable parameters of a module that is on its device."""

    def __init__(self, module: nn.Module, device: Device) -> None:
        named = {name: each for name, each in module.named_parameters() if each.requires_grad}
        self.tensors, self.device = [*named.values()], device
        self.layout = _layout(named, norms_among(named, module))
        self.flat = _flatten(self.tensors, self.layout)
        self._parts = self.split(self.flat)
        self._loaded: Vector | None = None
        self._on_gpu: Vector | None = None
        """The values that `flat` has on a GPU, where training doesn't change it."""
        if device.name == "cpu":  # kernels of GPUs want each tensor aligned
            for each, part in zip(self.tensors, self._parts, strict=True):
                if each.dtype == part.dtype:
                    each.data = part
        self._addresses = [*map(Tensor.data_ptr, self._parts)] if device.name == "cpu" else None
        self._on_host = self.flat.numpy() if is_plain(self.flat) else None
        self.unused: list[bool] = [False] * len(self.tensors)
        """For each tensor, whether the loss of the last flat gradient didn't depend on it."""
        self.has_fused_steps = False
        self.has_gpu_steps = False
        """Whether local steps may be those of `flame.methods.steps.gpu_steps`."""

    def fuse_steps(self) -> bool:
        """Let optimizers use their fused kernels, if all tensors suit. Returns whether they do."""
        self.has_fused_steps = all(map(suits_fused_step, self.tensors))
        return self.has_fused_steps

    def use_gpu_steps(self) -> bool:
        """Allow the fused steps of a GPU, if all tensors suit. Returns whether they do."""
        self.has_gpu_steps = all(map(suits_gpu_step, self.tensors))
        return self.has_gpu_steps

    def split(self, flat: Tensor) -> list[Tensor]:
        """Return views of a vector (p,) in the shapes of the parameters."""
        parts = flat.split_with_sizes([each.numel() for each in self.tensors])
        return [part.view(shape) for part, shape in zip(parts, self.layout.shapes, strict=True)]

    def load(self, theta: Vector) -> None:
        """Set `flat` and the parameters to theta (p,)."""
        if theta is self._loaded:
            return
        if self.device.name != "cpu":
            self.upload(theta)
        elif self._on_host is None or self.device.is_timed:
            self.device.copy(theta, self.flat)
        else:
            self._on_host[:] = theta
        if self.has_gpu_steps:
            copy_all(self.tensors, self._parts)
        else:
            for each, part in self._apart():
                each.detach().copy_(part)
        self._loaded = None if theta.flags.writeable else theta

    def upload(self, theta: Vector) -> Tensor:
        """Return `flat` on a GPU, with the values of theta (p,). The parameters stay as they are.

        All clients of a model version begin with the same weights, so they are copied once.
        """
        known = self._on_gpu
        if known is not theta and (known is None or not same_bytes(known, theta)):
            self._on_gpu = self._loaded = None  # the copy may fail half-way
            self.device.copy(theta, self.flat)
        self._on_gpu = None if theta.flags.writeable else theta
        return self.flat

    def change(self) -> Tensor:
        """Return `flat` minus the parameters (p,), on a GPU."""
        return self.flat - _flatten(self.tensors, self.layout)

    def subtracted_from(self, theta: Vector) -> Vector:
        """Return theta (p,) minus the parameters. A GPU subtracts them itself."""
        if not self.has_gpu_steps:
            return theta - self.read(copy=False)
        self.upload(theta)
        return self.device.get(self.change())

    def set_apart(self, values: Tensor) -> None:
        """Set the parameters on a GPU to a vector (p,) that is there, and leave `flat` as it is."""
        self._loaded = None
        for each, part in zip(self.tensors, self.split(values.to(self.flat.dtype)), strict=True):
            each.detach().copy_(part)

    def as_vector(self) -> Vector | None:
        """Return the memory of the parameters (p,); None unless they all are views of it."""
        return None if self._apart() else self._on_host

    def release(self) -> None:
        """Drop the gradients, and forget which theta is loaded: the parameters may change."""
        self._loaded = None
        for each in self.tensors:
            each.grad = None

    def read(self, *, copy: bool = True) -> Vector:
        """Return the parameters (p,). Without `copy` they are valid until the module is used."""
        if self.device.name != "cpu":
            return self.device.get(_flatten(self.tensors, self.layout))
        for each, part in self._apart():
            part.copy_(each.detach())
        values = self._on_host
        if values is None or self.device.is_timed:
            values = self.device.get(self.flat)
        return values.copy() if copy else values

    def take_gradient(self) -> Vector:
        """Return the gradient (p,) of the last backward pass, and drop it from the module."""
        parts, self.unused = [], [tensor.grad is None for tensor in self.tensors]
        for each in self.tensors:
            parts.append(torch.zeros_like(each) if each.grad is None else each.grad)
            each.grad = None
        return self.device.get(_flatten(parts, self.layout))

    def _apart(self) -> Iterable[tuple[Tensor, Tensor]]:
        """Return the parameters that aren't views of `flat`. Any code may assign to `.data`."""
        if self._addresses and [*map(Tensor.data_ptr, self.tensors)] == self._addresses:
            return ()
        pairs = zip(self.tensors, self._parts, strict=True)
        if self.device.name != "cpu":
            return pairs
        return [(each, part) for each, part in pairs if each.data_ptr() != part.data_ptr()]


class Buffers:
    """The buffers of a module. They are looked up by name, since a module may replace them.

    shared: names of those that travel, and of frozen parameters that do.
    """

    def __init__(self, module: nn.Module, device: Device, shared: Collection[str] = ()) -> None:
        self._module, self._device = module, device
        named = dict(module.named_buffers())
        moving = {name: attribute(module, name) for name in shared}
        self.integers = {
            name: _stored(each).dtype
            for name, each in moving.items()
            if not each.is_floating_point()
        }
        self.layout = _layout(moving) if moving else None
        self.fixed = {name: each.clone() for name, each in named.items() if name not in shared}
        saved = module.state_dict()
        self._constant = [
            name for name, each in self.fixed.items() if each.is_floating_point() and name in saved
        ]

    def load(self, values: Vector) -> None:
        """Set the buffers that travel, and reset the others."""
        size = self.layout.size if self.layout else 0
        if len(values) != size:
            raise ValueError(f"the model's buffers have {size} values, but got {len(values)}")
        flat = self._device.put(values)
        for name, part, shape in self.layout.slices() if self.layout else ():
            new = flat[part].round() if name in self.integers else flat[part]
            attribute(self._module, name).detach().copy_(new.view(shape))
        self.reset()

    def reset(self) -> None:
        """Give the buffers that don't travel their first values."""
        for name, first in self.fixed.items():
            now = attribute(self._module, name)
            if now.shape == first.shape:  # else it is a cache that has grown
                now.detach().copy_(first)

    def read(self, copy: nn.Module | None = None) -> Vector | None:
        """Return the buffers that travel, of the module or of a copy; None if there are none."""
        if self.layout is None:
            return None
        module = self._module if copy is None else copy
        moving = [attribute(module, name) for name in self.layout.names]
        return self._device.get(_flatten(moving, self.layout))

    def changed(self, names: Iterable[str]) -> list[str]:
        """Return those of the named buffers that have kept their shape, but not their values."""
        pairs = ((name, attribute(self._module, name), self.fixed[name]) for name in names)
        return [
            name
            for name, now, first in pairs
            if now.shape == first.shape
            and not now.is_sparse
            and not torch.equal(now.nan_to_num(), first.nan_to_num())
        ]

    def check_constant(self, *, is_declarable: bool) -> None:
        """Raise ConfigError if training has changed a buffer that doesn't travel.

        is_declarable: whether the class of the task may have `shared_buffers`.
        """
        for name in self.changed(self._constant):
            raise ConfigError(
                f"training changed the buffer `{name}`, which isn't sent, as the first steps left"
                " it unchanged",
                f'add `shared_buffers = ("{name}",)` to the class of the task'
                if is_declarable
                else "derive your class from `flame.Task`, whose `shared_buffers` can send it",
            )


def rest_of_state(module: nn.Module, sent: Collection[str]) -> dict[str, core.Tensor | str]:
    """Return what `load_state_dict` needs beside the tensors that are sent (`Facts.rest`)."""
    state = module.state_dict(keep_vars=True)
    names = {id(each): name for name, each in state.items() if name in sent}
    frozen = [each for each in module.parameters() if not each.requires_grad]
    left_out = {*map(id, frozen)} if size_of(frozen) > SAVED_FROZEN_BYTES else set()
    return {
        name: names.get(id(each)) or _stored(each)
        for name, each in state.items()
        if name not in sent
        and id(each) not in left_out
        and isinstance(each, Tensor)
        and not (each.is_complex() or each.is_sparse or _is_packed(each))
    }


def is_quantized(module: nn.Module) -> bool:
    """Whether it has weights of torch's quantization, of torchao, or of bitsandbytes."""
    has_integers = any(each.dtype in (torch.int8, torch.uint8) for each in module.parameters())
    return has_integers or any(map(_is_packed, tensors(module.state_dict())))


def _is_packed(tensor: Tensor) -> bool:
    return tensor.is_quantized or inner_tensors(tensor)[0] is not tensor


def _stored(values: Tensor) -> core.Tensor:
    if _name(values.dtype) not in core.ITEM_BYTES:
        values = values.float() if values.is_floating_point() else values.long()
    return core.Tensor(_name(values.dtype), tuple(values.shape), bytes(bytes_of(values)))


def _layout(named: Mapping[str, Tensor], norms: tuple[str, ...] = ()) -> Layout:
    dtype = reduce(torch.promote_types, (each.dtype for each in named.values()), torch.float32)
    shapes = tuple(tuple(each.shape) for each in named.values())
    integers = tuple(name for name, each in named.items() if not each.is_floating_point())
    return Layout(tuple(named), shapes, _name(dtype), norms, integers=integers)


def _flatten(parts: Sequence[Tensor], layout: Layout) -> Tensor:
    flat = torch.cat([widened(each.detach().to_dense()).reshape(-1) for each in parts])
    return flat.to(getattr(torch, layout.dtype))


def _name(dtype: torch.dtype) -> str:
    return str(dtype).removeprefix("torch.")
