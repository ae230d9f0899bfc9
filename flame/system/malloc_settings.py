"""Make the C library's allocator keep the memory that torch frees.

A pass with the tangents of ten probes allocates and frees many tensors of some megabytes. glibc
returns freed memory of that size to the system at once, and the system clears it again page by
page. That took half the time of a step on a small part of a model. No result depends on it.

Batches of ever new sizes leave gaps in the heap that later ones don't fit into, so a long run would
keep growing. glibc's own limit applies only to the top of the heap, and `Trimmer` limits the gaps.
"""

import ctypes
import gc
import os
import sys
from math import inf
from time import monotonic

import psutil

_LIBC = ctypes.CDLL(None) if sys.platform == "linux" else None
M_TRIM_THRESHOLD, M_MMAP_THRESHOLD, M_MMAP_MAX = -1, -3, -4
"""Parameters of glibc's `mallopt` (malloc.h)."""
SWITCHES = ("trim_threshold", "mmap_threshold", "mmap_max")
"""Their names in the environment. A user who sets one decides on all, since they act together."""
LARGEST = 32 << 20
"""The highest threshold that glibc allows. It maps larger blocks, unless it may map none."""
USUALLY_MAPPED = 1 << 16
"""How many blocks glibc maps by default."""
KEPT = 1 << 30
"""Bytes of free heap that aren't returned to the system."""
USUALLY_KEPT = 2 * LARGEST
"""What glibc keeps by itself once it has seen large blocks."""
LOOK_EVERY_S = 5.0
"""Getting pages back from the system takes time, so large passes mustn't be trimmed one by one."""


def keep_freed_memory(*, of_any_size: bool = False) -> None:
    """Keep freed blocks from now on. of_any_size: also those above `LARGEST`, during a run."""
    _set(M_MMAP_THRESHOLD, LARGEST)
    _set(M_TRIM_THRESHOLD, KEPT)
    if of_any_size:
        _set(M_MMAP_MAX, 0)


def return_freed_memory() -> None:
    """End `keep_freed_memory`, and give the free pages back, for a program that goes on."""
    _set(M_MMAP_MAX, USUALLY_MAPPED)
    _set(M_TRIM_THRESHOLD, USUALLY_KEPT)
    _trim()


def _set(parameter: int, value: int) -> None:
    """Nothing happens where the C library has no `mallopt`."""
    mallopt = getattr(_LIBC, "mallopt", None)
    if mallopt is not None and not any(map(_is_set_by_user, SWITCHES)):
        mallopt(parameter, value)


def _is_set_by_user(switch: str) -> bool:
    tunables = os.environ.get("GLIBC_TUNABLES", "")
    return f"MALLOC_{switch.upper()}_" in os.environ or f"glibc.malloc.{switch}=" in tunables


def _trim() -> None:
    if malloc_trim := getattr(_LIBC, "malloc_trim", None):
        malloc_trim(ctypes.c_size_t(0))


class Trimmer:
    """Returns the free pages of the heap to the system when the process has grown by KEPT bytes.

    Nothing happens where the C library has no `malloc_trim`.
    """

    def __init__(self) -> None:
        self._next_look = monotonic() + LOOK_EVERY_S
        self._limit = _resident_bytes() + KEPT

    def trim_if_grown(self) -> None:
        """Call this between two computations, when their tensors have been freed."""
        if monotonic() < self._next_look:
            return
        self._next_look = monotonic() + LOOK_EVERY_S
        if _resident_bytes() > self._limit:
            _trim()
            self._limit = _resident_bytes() + KEPT


class OlderGarbage:
    """The cycles that a program drops between its runs.

    Each run hides them with `gc.freeze`, which also resets the collector's counts, so Python would
    never free them in a loop of runs. A search takes as long as a short run, so it must be rare.
    """

    def __init__(self) -> None:
        self._least_bytes = inf

    def collect_if_grown(self) -> None:
        if _resident_bytes() > self._least_bytes + USUALLY_KEPT:
            gc.collect()
            self._least_bytes = inf
        self._least_bytes = min(self._least_bytes, _resident_bytes())


def _resident_bytes() -> int:
    return psutil.Process().memory_info().rss
