"""Two pretended GPUs for whole runs, with all their processes. They compute on the CPU.

They draw other numbers for dropout than the CPU, as real ones do, and round the weights of linear
maps where torch allows TF32. That tests where flame sends its work, and nothing of CUDA's kernels.
 The patches stay, so they need a process of their own.
"""

from types import SimpleNamespace

import torch
import torch._dynamo  # it must see the real functions when it is loaded
from torch.nn import functional

NAME = "Pretended GPU"
GIB = 1 << 30
IDLE = (
    *("empty_cache", "get_rng_state", "is_current_stream_capturing", "max_memory_reserved"),
    *("memory_allocated", "memory_reserved", "reset_peak_memory_stats", "set_device"),
    *("set_rng_state", "synchronize"),
)


def pretend():
    if torch.cuda.device_count() and torch.cuda.get_device_name(0) == NAME:
        return
    for kind in (torch.Tensor, torch.nn.Module):
        kind.to = _staying_on_the_cpu(kind.to)
    torch.Tensor.cpu = torch.Tensor.pin_memory = lambda self: self.clone()
    for name in IDLE:
        setattr(torch.cuda, name, lambda *args, **kwargs: 0)
    torch.cuda.current_stream = lambda device=None: SimpleNamespace(synchronize=lambda: None)
    torch.cuda.is_available = lambda: True
    torch.cuda.device_count = lambda: 2
    torch.cuda.get_device_name = lambda device=None: NAME
    torch.cuda.get_device_properties = lambda device=None: SimpleNamespace(is_integrated=0)
    torch.cuda.mem_get_info = lambda device=None: (8 * GIB, 8 * GIB)
    torch.cuda.get_per_process_memory_fraction = lambda device=None: 1.0
    torch.cuda.max_memory_allocated = lambda device=None: 8 * GIB  # so no replica has room
    _give_dropout_another_generator()
    functional.linear = _with_tf32(functional.linear)


def _with_tf32(linear):
    def rounding(x, weight, bias=None):
        if torch.get_float32_matmul_precision() != "highest":
            weight = weight + (weight.half().float() - weight).detach()  # both have ten bits
        return linear(x, weight, bias)

    return rounding


def _staying_on_the_cpu(to):
    def stay(self, *args, **kwargs):
        is_gpu = args and isinstance(args[0], str | torch.device) and "cuda" in str(args[0])
        return to(self, *(("cpu", *args[1:]) if is_gpu else args), **kwargs)

    return stay


def _give_dropout_another_generator():
    """flame seeds the CPU for every request, and after that the GPU if it uses one."""
    usual, generator, seeds = functional.dropout, torch.Generator(), []

    def manual_seed(seed):
        generator.manual_seed(seed ^ 1)
        seeds[:] = [seed]

    def dropout(x, p=0.5, training=True, inplace=False):
        if not training or seeds != [torch.initial_seed()]:
            return usual(x, p, training, inplace)
        return x * (torch.rand(x.shape, generator=generator) >= p) / (1 - p)

    torch.cuda.manual_seed, functional.dropout = manual_seed, dropout
