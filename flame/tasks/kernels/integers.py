"""x W^T + b in 16-bit integers, for processors with AVX2. `integers.c` has the arithmetic.

A row of n values is rounded by about sqrt(n) / 160 000 of its norm. So a few values that are far
larger than the rest of their row cost the rest their digits. A row with a value that isn't finite
gives NaN, and one whose norm is below 1e-33 may count as zeros.

torch's own integer products have 8 bits, which is too coarse for gradients.
"""

from concurrent.futures import ThreadPoolExecutor
from ctypes import c_long
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
import torch
from numpy.ctypeslib import ndpointer
from numpy.typing import NDArray
from torch import Tensor
from torch.nn.functional import linear, pad

from flame.tasks.kernels.products import Product
from flame.tensors.compiling import compiled_library

SOURCE = Path(__file__).with_suffix(".c")
LANES, X_PANEL, W_PANEL = 8, 5, 16
WIDEST = 8192
"""Wider rows stay in float32. They are mostly gradients of a softmax over a vocabulary, whose many
tiny probabilities would all be rounded to zero. That would change SmolLM2's gradient by a quarter.
"""
THREAD_WORK = 1 << 25
"""Number of multiplications that are worth starting a thread."""

Floats = NDArray[np.float32]

_FLOATS, _PAIRS = ndpointer(np.float32, flags="C"), ndpointer(np.int32, flags="C")
_SIGNATURES = {
    "round_rows": (None, _FLOATS, c_long, c_long, c_long, _PAIRS, _FLOATS),
    "multiply": (None, _PAIRS, _FLOATS, _PAIRS, _FLOATS, _FLOATS, _FLOATS, c_long, c_long, c_long),
}


@dataclass(frozen=True)
class Panels:
    """A rounded matrix, filled up with zeros to whole panels.

    shape: of the matrix itself.
    pairs: its integers, two to an element.
    steps: what an integer stands for, in each row.
    """

    shape: tuple[int, ...]
    pairs: NDArray[np.int32]
    steps: Floats


class IntegerProduct(Product):
    """With flame's own routine. Its sums are exact, so the number of threads changes no bit."""

    def why_missing(self) -> str | None:
        return None if library() else "it needs a C compiler and a processor with AVX2"

    def prepare(self, weight: Tensor) -> Panels | Tensor:
        return weight if weight.shape[1] > WIDEST else _round_rows(weight, W_PANEL)

    def multiply(self, x: Tensor, prepared: Panels | Tensor, bias: Tensor | None) -> Tensor:
        outputs, inputs = prepared.shape
        if x.shape[-1] != inputs:
            raise RuntimeError(f"a linear map of {inputs} inputs got the shape {tuple(x.shape)}")
        rows = x.reshape(x.shape[:-1].numel(), inputs)
        if isinstance(prepared, Panels):
            y = _rounded_linear(rows, prepared, bias)
        else:
            y = linear(rows, prepared, bias)
        # A slice would be a view, which autograd wouldn't let the model change in place.
        return y.resize_(*x.shape[:-1], outputs)


INT16 = IntegerProduct("int16", torch.int16)


@cache
def library() -> Any:
    """Return the compiled routines; None without a compiler or AVX2."""
    return compiled_library(SOURCE, _SIGNATURES)


def _rounded_linear(x: Tensor, w: Panels, bias: Tensor | None) -> Tensor:
    """Return x W^T + b, followed by the rows that fill up the last panel of x."""
    rounded, outputs = _round_rows(x, X_PANEL), w.shape[0]
    whole_bias = np.zeros_like(w.steps)
    if bias is not None:
        whole_bias[:outputs] = bias.numpy(force=True)
    y = x.new_empty(len(rounded.steps), len(w.steps))
    _multiply_into(y.numpy(), rounded, w, whole_bias)
    return y[:, :outputs].clone() if outputs % W_PANEL else y


def _round_rows(matrix: Tensor, panel: int) -> Panels:
    rows, width = matrix.shape
    wide = pad(matrix, (0, -width % LANES)) if width % LANES else matrix
    steps = np.empty(rows + -rows % panel, np.float32)
    # torch aligns its memory with the lines of the cache, which NumPy doesn't.
    pairs = matrix.new_empty(len(steps), wide.shape[1] // 2, dtype=torch.int32).numpy()
    library().round_rows(wide.contiguous().numpy(force=True), *wide.shape, panel, pairs, steps)
    return Panels((rows, width), pairs, steps)


def _multiply_into(y: Floats, x: Panels, w: Panels, bias: Floats) -> None:
    """Share the panels of x among as many threads as torch uses."""
    width, panels = 2 * x.pairs.shape[1], len(y) // X_PANEL
    threads = max(1, min(torch.get_num_threads(), y.size * width // THREAD_WORK))

    def multiply_share(thread: int) -> None:
        rows = slice(*(panels * edge // threads * X_PANEL for edge in (thread, thread + 1)))
        factors = x.pairs[rows], x.steps[rows], w.pairs, w.steps
        library().multiply(*factors, bias, y[rows], len(y[rows]), width, len(bias))

    if threads == 1:
        multiply_share(0)
        return
    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(multiply_share, range(threads)))
