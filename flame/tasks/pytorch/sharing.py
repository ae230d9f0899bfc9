"""Lets the processes of a run hold one copy of a frozen base model.

The first process writes the weights to a file, and each maps that file in place of its own copy.
The mapping is private: a process that writes to a weight changes only its own.
"""

import mmap
from contextlib import suppress
from pathlib import Path

import numpy as np
import torch
from torch import nn

from flame.system.locks import try_lock, unlock
from flame.system.machine import mapped_files
from flame.tasks.pytorch.nested import bytes_of, size_of

SMALLEST_BASE, SMALLEST = 64 << 20, 128 << 10
"""Bytes of all frozen weights, and of one, from which they are shared."""
ALIGNMENT = 64
"""Each weight keeps its address modulo this, on which the last bits of a product may depend."""
WRITE_S = 600.0
"""How long a process waits for the one that writes the file."""


def share_frozen(module: nn.Module, folder: Path) -> None:
    """Map the frozen parameters from a file in `folder`. They stay if it can't be written."""
    frozen = [each for each in module.parameters() if _is_shareable(each)]
    mapped = mapped_files()  # transformers maps the checkpoint, unless it converts the weights
    frozen = [each for each in frozen if not any(each.data_ptr() in part for part in mapped)]
    if size_of(frozen) < SMALLEST_BASE:
        return
    starts, end = [], 0
    for each in frozen:
        starts.append(end + (each.data_ptr() - end) % ALIGNMENT)
        end = starts[-1] + each.nbytes
    with suppress(OSError, ValueError):
        folder.mkdir(exist_ok=True)
        with (folder / "frozen").open("a+b") as file:
            if not try_lock(file, WRITE_S):
                return
            if not file.seek(0, 2):
                for start, each in zip(starts, frozen, strict=True):
                    file.write(bytes(start - file.tell()))
                    file.write(bytes_of(each))
                file.flush()
            unlock(file)
            memory = np.frombuffer(mmap.mmap(file.fileno(), end, access=mmap.ACCESS_COPY), np.uint8)
        for start, each in zip(starts, frozen, strict=True):
            stored = torch.from_numpy(memory[start : start + each.nbytes])
            if torch.equal(stored, each.view(-1).view(torch.uint8)):
                each.data = stored.view(each.dtype).view(each.shape)


def _is_shareable(weight: nn.Parameter) -> bool:
    is_plain = type(weight) is nn.Parameter and weight.is_cpu and weight.layout == torch.strided
    return (
        is_plain
        and not weight.requires_grad
        and weight.is_contiguous()
        and weight.nbytes >= SMALLEST
    )
