"""Compiles and loads `fused.c`, which does arithmetic on long vectors.

NumPy goes over a vector once for each operation, and `fused.c` once for a whole formula. Both give
the same bits, so a machine without a C compiler is only slower. The file is compiled when it is
first needed, and the library is kept in flame's state folder.
"""

import ctypes
import logging
import os
import platform
import shlex
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from ctypes import c_double, c_float, c_int, c_size_t, c_void_p
from functools import cache
from hashlib import blake2b
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
from numpy.ctypeslib import ndpointer
from numpy.typing import NDArray

from flame.folders import state_folder

LONG = 1 << 16
"""Number of values from which a vector is worth it. Shorter ones never start a compiler."""
SOURCE = Path(__file__).with_suffix(".c")
FLAGS = ("-std=c99", "-O3", "-march=native", "-ffp-contract=off", "-shared", "-fPIC")
COMPILE_S = 60.0

_FLOATS, _DOUBLES = (ndpointer(dtype, 1, flags="C") for dtype in (np.float32, np.float64))
_SIGNATURES: dict[str, tuple[Any, ...]] = {
    "squares": (c_double, _FLOATS, c_size_t),
    "gap_squares": (c_double, c_void_p, c_size_t, c_size_t),
    "summed_gap_squares": (c_double, _DOUBLES, _DOUBLES, c_size_t, c_size_t),
    "add_to_sums": (None, _FLOATS, c_double, _DOUBLES, _DOUBLES, c_size_t),
    "divide": (None, _DOUBLES, c_double, _FLOATS, c_size_t),
    "weighted_mean": (None, c_void_p, _DOUBLES, c_size_t, c_double, _FLOATS, c_size_t),
    "step": (None, _FLOATS, c_float, _FLOATS, _FLOATS, c_size_t),
    "step_in_place": (None, c_void_p, c_float, c_void_p, c_size_t),
    "momentum_step": (None, *[c_void_p] * 3, *[c_float] * 3, c_int, c_size_t),
}
"""The result and the arguments of each function."""


def library_for(*vectors: NDArray[Any], dtype: type = np.float32) -> ctypes.CDLL | None:
    """Return the library if these are plain long vectors of one length, and if there is one."""
    size = vectors[0].size if type(vectors[0]) is np.ndarray else 0
    if size < LONG:
        return None
    for values in vectors:
        is_plain = type(values) is np.ndarray and values.flags.c_contiguous and values.flags.aligned
        if not is_plain or values.dtype != dtype or values.shape != (size,):
            return None
    return library()


def addresses(*vectors: NDArray[Any]) -> Any:
    """Return the `Vectors` of `fused.c`. The caller keeps the arrays alive."""
    return (c_void_p * len(vectors))(*(values.ctypes.data for values in vectors))


@cache
def library() -> ctypes.CDLL | None:
    """Return the library; None if it can't be compiled, or rounds differently from NumPy."""
    compiled = compiled_library(SOURCE, _SIGNATURES)
    return compiled if compiled is not None and _rounds_like_numpy(compiled) else None


def compiled_library(source: Path, signatures: Mapping[str, Sequence[Any]]) -> ctypes.CDLL | None:
    """Return the library of a C file; None if it can't be compiled."""
    try:
        compiled = _load(source)
        for name, (result, *arguments) in signatures.items():
            function = getattr(compiled, name)
            function.restype, function.argtypes = result, arguments
    except (AttributeError, OSError, ValueError, subprocess.SubprocessError) as error:
        logging.getLogger(__name__).info("NumPy computes instead of `%s`: %s", source.name, error)
        return None
    return compiled


def _load(source: Path) -> ctypes.CDLL:
    command = [*shlex.split(os.environ.get("CC") or "cc"), *FLAGS]
    if platform.system() == "Darwin" and command[0] == "cc":
        # Without the developer tools this fails quietly, while `cc` would offer to install them.
        subprocess.run(["xcode-select", "-p"], capture_output=True, timeout=COMPILE_S, check=True)
    recipe = repr((command, platform.system(), _processor(), source.read_bytes()))
    name = f"{source.stem}-{blake2b(recipe.encode(), digest_size=8).hexdigest()}.so"
    with suppress(OSError, RuntimeError):  # the folder can't be written, or there is no home
        kept = state_folder() / "compiled" / name
        with suppress(OSError):
            return ctypes.CDLL(str(kept))
        kept.parent.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(dir=kept.parent) as aside:
            _compile(command, source, Path(aside, name)).replace(kept)
        return ctypes.CDLL(str(kept))
    with TemporaryDirectory() as aside:
        return ctypes.CDLL(str(_compile(command, source, Path(aside, name))))


def _processor() -> str:
    """Hosts with different processors may share the state folder."""
    with suppress(OSError), open("/proc/cpuinfo", encoding="utf-8", errors="replace") as lines:
        for line in lines:
            if line.startswith(("flags", "Features")):
                return line
    return platform.node()


def _compile(command: list[str], source: Path, target: Path) -> Path:
    subprocess.run(
        [*command, str(source), "-o", str(target), "-lm"],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=COMPILE_S,
        check=True,
    )
    with target.open("rb") as file:  # loading a library that a crash has cut short kills a process
        os.fsync(file.fileno())
    return target


def _rounds_like_numpy(compiled: ctypes.CDLL) -> bool:
    """A compiler may fuse or reorder after all, and a new NumPy may add in another order."""
    size, lr = 10_007, np.float32(0.3)
    theta, direction = np.random.default_rng(0).standard_normal((2, size), np.float32)
    moved = np.empty_like(theta)
    compiled.step(theta, lr, direction, moved, size)
    return np.array_equal(moved, theta - lr * direction) and all(
        compiled.squares(theta, length) == np.add.reduce(theta[:length].astype(np.float64) ** 2)
        for length in range(size, 0, -500)
    )
