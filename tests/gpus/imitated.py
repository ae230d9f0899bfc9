"""Streams and graphs on the CPU, which flame takes for a GPU under the name `cpu:0`.

A graph repeats the recorded kernels on the same memory, so it keeps whatever Python has decided
during the capture, as a real one does. Nothing runs at the same time.
"""

from contextlib import contextmanager
from unittest.mock import patch

import torch

from flame.tasks.device import Device
from flame.tasks.pytorch.cuda_graphs import batches, replicas, task
from flame.tasks.pytorch.kernel_replay.kernel_recorder import READS_VALUES, EagerMode
from flame.tasks.pytorch.nested_tensors import tensors

NAME = "cpu:0"


class Recorder(EagerMode):
    def __init__(self):
        super().__init__()
        self.calls, self.before, self.reads_values = [], {}, False

    def __torch_dispatch__(self, func, types, args=(), kwargs=None):
        for memory in (each.untyped_storage() for each in tensors((args, kwargs))):
            if memory.data_ptr() not in self.before:
                self.before[memory.data_ptr()] = memory, memory.clone()
        self.reads_values |= bool(READS_VALUES.intersection(func.tags))
        found = func(*args, **(kwargs or {}))
        if func.namespace == "aten" and not func.is_view:
            self.calls.append((func, args, kwargs or {}, [*tensors(found)]))
        return found

    @torch.no_grad()
    def launch(self):
        for func, args, kwargs, results in self.calls:
            for result, new in zip(results, tensors(func(*args, **kwargs)), strict=True):
                result.data.copy_(new)


class Stream:
    def __init__(self, device):
        pass

    @contextmanager
    def current(self):
        yield

    def capture(self, step):
        with torch.random.fork_rng([]), Recorder() as recorder:
            result = step()
        if recorder.reads_values:
            raise RuntimeError("CUDA error: operation not permitted when stream is capturing")
        for memory, values in recorder.before.values():
            memory.copy_(values)
        return recorder.launch, result

    def watch(self, step):
        with Recorder() as recorder:
            return step(), recorder.reads_values

    def wait(self):
        pass


@contextmanager
def imitated_gpu(free=1 << 40):
    """free: bytes of its memory."""
    generator = {
        "manual_seed": torch.default_generator.manual_seed,
        "get_rng_state": lambda device: torch.get_rng_state(),
    }
    with (
        patch.object(task, "WITH_STREAMS", {"cpu"}),
        patch.multiple(torch.cpu, create=True, **generator),
        patch.object(Device, "keep_generator", lambda self: torch.random.fork_rng([])),
        patch.multiple(replicas, Stream=Stream, transient_bytes=len, reset_peak=len),
        patch.object(replicas, "usable_bytes", lambda name: free),
        patch.object(batches, "usable_bytes", lambda name: free),
    ):
        yield
