"""Keeps counted code on the CPU, although it names a GPU or holds tensors there."""

import re
from typing import Any

import torch
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import _disable_current_modes
from torch.utils._pytree import tree_map

GPU_NAME = re.compile(r"(cuda|mps)(:\d+)?")


class StayingOnCpu(TorchFunctionMode):
    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if func is torch.Tensor.cuda:
            return _on_cpu(args[0])
        # A device that is made here, or an attribute that is set, may outlast the counting.
        if getattr(func, "__name__", "") not in ("__get__", "__set__", "device"):
            args, kwargs = tree_map(_on_cpu, (args, kwargs))
        return func(*args, **kwargs or {})


def _on_cpu(value: Any) -> Any:
    if isinstance(value, torch.Tensor) and not (value.is_cpu or value.is_meta):
        with _disable_current_modes():  # a client's device makes no such copy
            return value.cpu()
    is_gpu = isinstance(value, str | torch.device) and GPU_NAME.fullmatch(str(value))
    return "cpu" if is_gpu else value
