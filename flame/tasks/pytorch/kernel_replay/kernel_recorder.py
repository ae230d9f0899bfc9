"""Records the kernels that torch calls in a pass, and calls them again on the same memory.

For a small model, most of a pass is Python, autograd and allocation. A recording keeps every tensor
of the pass, so its views stay valid, and each kernel writes its result where it did before. What
remains is a list of calls with fixed arguments, as in a CUDA graph.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import cache, partial
from typing import Any, NamedTuple

import torch
from torch import Tensor
from torch.utils._python_dispatch import TorchDispatchMode

from flame.tasks.pytorch.nested_tensors import map_tensors, tensors

ALIGNMENT = 64
"""Bytes to which torch aligns memory. The bits of a matrix product may depend on that."""
READS_VALUES = {
    torch.Tag.data_dependent_output,
    torch.Tag.dynamic_output_shape,
    torch.Tag.inplace_view,
}
ALLOCATIONS = torch.ops.aten.empty, torch.ops.aten.empty_like, torch.ops.aten.new_empty
DIRECT = {"addmm", "mm", "bmm", "sum.dim_IntList", "_log_softmax", "_log_softmax_backward_data"}
"""Kernels that a function of `torch` calls with the same arguments, faster than `torch.ops`."""


class Unrecordable(Exception):
    """The same calls wouldn't be right for other values, or would keep too much memory."""


class EagerMode(TorchDispatchMode):  # type: ignore[no-untyped-call]
    """A dispatch mode that doesn't import torch's compiler, which would take seconds."""

    @classmethod
    def _should_skip_dynamo(cls) -> bool:
        return False


class KernelCall(NamedTuple):
    """results: where they go; empty if the kernel changes an argument."""

    kernel: Any
    arguments: tuple[Any, ...]
    keywords: dict[str, Any]
    results: Sequence[Tensor]


class Recording(EagerMode):
    """Notes the kernels that are called inside its `with` block. Raises Unrecordable there.

    inputs: tensors that get new values before each replay, so that the pass may change them.
    held: the other tensors that it may read. Any further one has got its values unseen, as in
        `torch.tensor([x.mean()])`, and a replay would keep them.
    room: bytes that it may keep.
    """

    def __init__(self, inputs: Iterable[Tensor], held: Iterable[Tensor], room: int) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        self._inputs = {*map(_address, inputs)}
        self._held = {*map(_address, held)}
        self._made: dict[int, torch.UntypedStorage] = {}
        self._calls: list[KernelCall] = []
        self._room = room

    @property
    def nbytes(self) -> int:
        """The memory of all results."""
        return sum(storage.nbytes() for storage in self._made.values())

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        keywords = kwargs or {}
        self._check(func, args, keywords)
        read = {*map(_address, tensors((args, keywords)))}
        if not read <= self._made.keys() | self._inputs | self._held:
            raise Unrecordable(f"{func} reads a tensor that may not be constant")
        result = func(*args, **keywords)
        results = [*tensors(result)]
        if not results or any(each.layout != torch.strided for each in results):
            raise Unrecordable(f"{func} returns no dense tensor")
        if func._schema.is_mutable:
            self._calls.append(KernelCall(func, args, keywords, ()))
        elif any(_address(each) not in read for each in results):  # else they are views
            if func.overloadpacket not in ALLOCATIONS:
                self._calls.append(KernelCall(func, args, keywords, results))
            self._made |= {_address(each): each.untyped_storage() for each in results}
        if self.nbytes > self._room:
            raise Unrecordable("the pass is too large to gain from it")
        return result

    def note(self, kernel: Callable[..., Any], *arguments: Any) -> None:
        """Add a call of one of flame's own kernels, which writes into some of its arguments."""
        self._calls.append(KernelCall(kernel, arguments, {}, ()))

    def _check(self, kernel: Any, args: Sequence[Any], keywords: dict[str, Any]) -> None:
        if kernel.namespace != "aten" or READS_VALUES.intersection(kernel.tags):
            raise Unrecordable(f"what follows {kernel} may depend on values")
        declared = kernel._schema.arguments
        given = dict(zip((each.name for each in declared), args, strict=False)) | keywords
        written = [given.get(each.name) for each in declared if each.is_write]
        if not {*map(_address, tensors(written))} <= self._made.keys() | self._inputs:
            raise Unrecordable(f"{kernel} changes the model")

    def redirect(self, result: Tensor, target: Tensor, may_move: bool) -> None:
        """Have a result of the pass end up in `target`. may_move: whether it needn't be copied."""
        address = _address(result)
        is_whole = address in self._made and self._made[address].nbytes() == result.nbytes
        is_aligned = target.data_ptr() % ALIGNMENT == 0
        if not (may_move and is_whole and is_aligned and result.is_contiguous()):
            self._calls.append(KernelCall(Tensor.copy_, (target, result), {}, ()))
            return

        def moved(each: Tensor) -> Tensor:
            if _address(each) != address:
                return each
            start = target.storage_offset() + each.storage_offset()
            return target.as_strided(each.shape, each.stride(), start)

        self._calls = [KernelCall(*map_tensors(moved, tuple(call))) for call in self._calls]
        del self._made[address]

    def spoil(self) -> None:
        """Overwrite all results, so that a test of the replay can't find the old ones."""
        for storage in self._made.values():
            torch.empty(0, dtype=torch.uint8).set_(storage).fill_(0xFF)

    def calls(self) -> list[Callable[[], Any]]:
        """Return what repeats the pass."""
        return [_bound(*map_tensors(Tensor.detach, tuple(call))) for call in self._calls]


def _address(values: Tensor) -> int:
    return values.untyped_storage().data_ptr()


def _bound(
    kernel: Any, arguments: Sequence[Any], keywords: dict[str, Any], results: Sequence[Tensor]
) -> Callable[[], Any]:
    call = partial(kernel, *arguments, **keywords)
    if not results:
        return call
    # The forms of these two with `out` would make a new result, and copy that.
    if kernel is torch.ops.aten.clone.default:
        return partial(results[0].copy_, arguments[0])
    if kernel is torch.ops.aten.relu.default:
        return partial(torch.clamp_min, arguments[0], 0, out=results[0])
    writing, names = _with_out(kernel)
    # A loss would resize a scalar `out` to hold its terms, with a warning.
    is_scalar = len(results) == 1 and not results[0].dim()
    if len(names) == len(results) and not is_scalar:
        return partial(writing, *arguments, **keywords, **dict(zip(names, results, strict=True)))
    return lambda: torch._foreach_copy_([*results], [*tensors(call())])


@cache
def _with_out(kernel: Any) -> tuple[Any, list[str]]:
    """Return the form of a kernel that writes into given tensors, if any, and their names."""

    def signature(arguments: Iterable[Any]) -> list[tuple[str, str]]:
        return [(each.name, str(each.type)) for each in arguments if not each.is_out]

    family = kernel.overloadpacket
    if kernel.__name__.removesuffix(".default") in DIRECT:
        return getattr(torch, family.__name__), ["out"]
    for other in (getattr(family, name) for name in family.overloads()):
        declared = other._schema.arguments
        outs = [each for each in declared if each.is_out]
        are_single = all(str(each.type) == "Tensor" for each in outs)
        if outs and are_single and signature(declared) == signature(kernel._schema.arguments):
            return other.op, [each.name for each in outs]
    return None, []
