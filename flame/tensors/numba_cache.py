"""Compiles loops with numba, or loads them from its cache."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pickle import UnpicklingError
from typing import Any
from zlib import crc32

from numba import njit
from numba.core.registry import cpu_target

# numba would load its operations for the first loop. Here, a fork server does so for all runs.
cpu_target.target_context.refresh()


def compiled[F: Callable[..., object]](
    function: F, signature: Any, *constants: int, **options: Any
) -> F:
    """Return the compiled function. constants: all that its code takes from outside its file."""
    # A file of the cache for each shape: in a shared one, two processes can mix up their entries.
    # numba numbers a name's files without a lock, so each kind of processor has names of its own.
    processor = crc32(repr(cpu_target.target_context.codegen().magic_tuple()).encode())
    function.__qualname__ = "_".join(map(str, (function.__name__, *constants, processor)))
    compiler: Callable[..., Callable[[F], F]] = partial(
        njit, signature, nogil=True, error_model="numpy", **options
    )
    try:
        with suppress(EOFError, UnpicklingError):  # a crash can leave a file of the cache empty
            return compiler(cache=True)(function)
        njit(cache=True)(function).recompile()  # without signatures, this only empties the cache
        return compiler(cache=True)(function)
    except OSError, RuntimeError:  # no folder can be written
        return compiler()(function)
