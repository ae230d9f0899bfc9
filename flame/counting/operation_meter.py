"""Counts the operations and the memory of any torch code that runs inside it.

torch calls a dispatch mode for each operation that has a kernel of its own, in backward passes too.
Memory is that of the tensors which are alive: the meter notes each storage when it first sees it,
and again when it is freed.

A process has the whole model, and a client's copy of its message. A device needs such a tensor only
if it reads it, so these are set aside until then. Copying one isn't reading: the copy is set
aside too.
"""

import sys
import weakref
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import torch
from torch import Tensor

from flame.counting import operation_costs
from flame.counting.operation_costs import Operation, bytes_in, dense_parts, tensors_in
from flame.hardware.counts import AMOUNTS, BYTES, CALLS, FLOPS, Counts
from flame.tasks.pytorch.kernel_replay.kernel_recorder import EagerMode

COPYING = ("clone", "_to_copy", "copy")


class WorkMeter(EagerMode):
    """held: tensors that take memory from the start, such as weights.
    earlier: a meter whose findings this one adds to.

    uncounted: operations whose arithmetic isn't known. Only their bytes count.
    dtypes: in which matrices were multiplied.
    inference_flops: those without a gradient.
    """

    def __init__(self, held: Iterable[Tensor] = (), earlier: "WorkMeter | None" = None) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        self.uncounted: set[str] = earlier.uncounted if earlier else set()
        self.dtypes: set[str] = earlier.dtypes if earlier else set()
        self._amounts = Counter[str]()
        self.inference_flops = self._backward_flops = self._live = self._peak = 0
        self._unread: dict[int, list[range]] = {}
        self._storages: dict[int, tuple[weakref.ref[Any], int]] = {}
        for tensor in held:
            self._hold(tensor)

    def take(self) -> Counts:
        """Return the counts since the last call, and begin new ones."""
        amounts = {name: self._amounts[name] for name in AMOUNTS if self._amounts[name]}
        counts = Counts(amounts, max(self._peak, self._live), self._backward_flops)
        self._amounts.clear()
        self._backward_flops = self._peak = 0
        return counts

    def set_aside(self, tensors: Iterable[Tensor]) -> None:
        """Count the memory of these tensors only if something reads them."""
        for part in (part for tensor in tensors for part in dense_parts(tensor)):
            self._hold(part)
            self._unread.setdefault(id(part.untyped_storage()), []).append(_span(part))
            self._resize(id(part.untyped_storage()), -part.nbytes)

    def is_unread(self, tensor: Tensor) -> bool:
        return any(True for _ in self._unread_in(tensor))

    def forget(self, tensors: Iterable[Tensor]) -> None:
        """Count the memory of these tensors as free, although something else keeps them."""
        for part in (part for tensor in tensors for part in dense_parts(tensor)):
            self._free(id(part.untyped_storage()))

    def __torch_dispatch__(self, op: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        out = op(*args, **(kwargs or {}))
        results = tensors_in(out)
        if results and results[0].is_meta:  # torch only asks for a shape
            return out
        name = operation_costs.name_of(op)
        if kept := operation_costs.kept_for_backward(name, args, out):
            self._hold(*kept)
        for tensor in results:
            self._hold(tensor)
        if operation_costs.is_free(op):
            return out
        for tensor in tensors_in(args):
            self._hold(tensor)
        if self._unread:
            self._note_reads(name, tensors_in([*args, *(kwargs or {}).values()]), results)
        operation = operation_costs.operation_of(op, args, out)
        if operation is None:
            self.uncounted.add(name)
            operation = Operation("elementwise", 0, bytes_in((args, out)))
        self._add(operation)
        if operation.flops:
            self.dtypes.add(str(results[0].dtype).removeprefix("torch."))
        return out

    def _note_reads(self, name: str, given: list[Tensor], results: list[Tensor]) -> None:
        if name in COPYING:
            if name != "copy" and self.is_unread(given[0]):
                self.set_aside(results)
            return
        for tensor in given:
            for key, span in [*self._unread_in(tensor)]:
                self._unread[key].remove(span)
                self._resize(key, len(span))
                self._peak += len(span)  # it was needed all along

    def _unread_in(self, tensor: Tensor) -> Iterator[tuple[int, range]]:
        for part in dense_parts(tensor):
            key = id(part.untyped_storage())
            for span in self._unread.get(key, ()):
                if span.start < _span(part).stop and _span(part).start < span.stop:
                    yield key, span

    def _resize(self, key: int, more: int) -> None:
        reference, size = self._storages[key]
        self._storages[key] = reference, size + more
        self._live += more

    def _add(self, operation: Operation) -> None:
        self._amounts[f"{operation.kind}.{FLOPS}"] += operation.flops
        self._amounts[f"{operation.kind}.{BYTES}"] += operation.moved
        self._amounts[f"{operation.kind}.{CALLS}"] += 1
        if torch._C._current_graph_task_id() >= 0:
            self._backward_flops += operation.flops
        elif not torch.is_grad_enabled():
            self.inference_flops += operation.flops
        self._peak = max(self._peak, self._live + operation.scratch)

    def _hold(self, tensor: Tensor, counted_size: int | None = None) -> None:
        for part in dense_parts(tensor):
            storage = part.untyped_storage()
            if id(storage) not in self._storages:
                self._watch(storage, storage.nbytes() if counted_size is None else counted_size)

    def _watch(self, storage: Any, size: int) -> None:
        key = id(storage)
        self._storages[key] = weakref.ref(storage, lambda _: self._free(key)), size
        self._live += size

    def _free(self, key: int) -> None:
        self._unread.pop(key, None)
        if key in self._storages:
            self._live -= self._storages.pop(key)[1]


def _span(tensor: Tensor) -> range:
    """Return about which bytes of its storage a tensor has. All trained weights share one."""
    start = int(tensor.storage_offset()) * tensor.element_size()
    return range(start, start + bytes_in(tensor))


@contextmanager
def unfused() -> Iterator[None]:
    """Let torch show the operations of compiled modules, and of its own transformer layers."""
    attention = torch.backends.mha
    with ExitStack() as scope:
        scope.callback(attention.set_fastpath_enabled, attention.get_fastpath_enabled())
        attention.set_fastpath_enabled(False)
        if "torch._dynamo" in sys.modules:  # else nothing is compiled
            scope.enter_context(torch.compiler.set_stance("force_eager"))
        yield
