"""All that replicas need of CUDA: a stream, with its generator and its graphs."""

import gc
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

import torch
from torch import Tensor

from flame.tasks.generators import generator_states

WAITED = "called a synchronizing CUDA operation"
"""torch's warning in its debug mode."""


class Stream:
    """Work that is given to it runs beside that of other streams, and of the default one."""

    def __init__(self, device: str) -> None:
        cuda: Any = torch.cuda
        self._stream, self._pool = cuda.Stream(device), cuda.graph_pool_handle()
        self._default = cuda.default_generators[self._stream.device_index]
        # A graph reads its seed from memory that belongs to a generator, so each has its own.
        self._generator = self._default.clone_state()
        # Some versions of torch free a stream's workspace for cuBLAS with any one of its graphs.
        self._graphs: list[torch.cuda.CUDAGraph] = []

    @contextmanager
    def current(self) -> Iterator[None]:
        """Queue work here, after that of the default stream, and go on with its random numbers."""
        usual = self._default.graphsafe_get_state()
        self._generator.set_state(usual.get_state())
        self._stream.wait_stream(torch.cuda.current_stream())
        self._default.graphsafe_set_state(self._generator)
        try:
            with torch.cuda.stream(self._stream):
                yield
        finally:
            self._default.graphsafe_set_state(usual)
            usual.set_state(self._generator.get_state())

    def capture(self, step: Callable[[], Tensor]) -> tuple[Callable[[], None], Tensor]:
        """Return what launches the kernels of a step, and where they leave its result.

        Call it inside `current`. It computes nothing. The graphs of a stream share their memory, so
        a result is valid until the next launch of any of them.
        """
        self._graphs.append(graph := torch.cuda.CUDAGraph())
        collects = gc.isenabled()
        gc.disable()  # an old graph that is freed meanwhile would spoil the capture
        try:
            # `torch.cuda.graph` would wait for the whole GPU, and empty its caches.
            graph.capture_begin(self._pool, capture_error_mode="thread_local")
            try:
                return graph.replay, step()
            finally:
                self._end_capture(graph)
        finally:
            if collects:
                gc.enable()

    def _end_capture(self, graph: torch.cuda.CUDAGraph) -> None:
        try:
            graph.capture_end()
        except RuntimeError:
            # torch 2.11 goes on recording allocations, and then fails when it next frees its cache.
            with suppress(RuntimeError):
                torch._C._cuda_endAllocateToPool(self._stream.device_index, self._pool)
            raise

    def watch(self, step: Callable[[], Tensor]) -> tuple[Tensor, bool]:
        """Take a step. Also returns whether it has used values of the host, which a graph can't."""
        draws, mode = generator_states(), torch.cuda.get_sync_debug_mode()
        with warnings.catch_warnings(record=True, action="always") as heard:
            torch.cuda.set_sync_debug_mode("warn")
            try:
                result = step()
            finally:
                torch.cuda.set_sync_debug_mode(mode)
        has_waited = any(WAITED in str(each.message) for each in heard)
        return result, has_waited or generator_states() != draws

    def wait(self) -> None:
        """Wait until its work is done."""
        self._stream.synchronize()


def reset_peak(device: str) -> None:
    """Let `transient_bytes` begin anew."""
    torch.cuda.reset_peak_memory_stats(device)


def transient_bytes(device: str) -> int:
    """Return the most memory that this process has used on a GPU beside what it holds now."""
    return torch.cuda.max_memory_allocated(device) - torch.cuda.memory_allocated(device)
