"""x W^T + b in 16-bit integers, of which a processor multiplies twice as many at a time as floats.

A row of n values is rounded by about sqrt(n) / 160 000 of its norm. So a few values that are far
larger than the rest of their row cost the rest their digits. A row with a value that isn't finite
gives NaN, and one whose norm is below 1e-33 may count as zeros.

torch's own integer products have 8 bits, which is too coarse for gradients.
"""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.nn.functional import linear

from flame.tasks.kernels.products import Product

WIDEST = 8192
"""Wider rows stay in float32. They are mostly gradients of a softmax over a vocabulary, whose many
tiny probabilities would all be rounded to zero. That would change SmolLM2's gradient by a quarter.
"""
THREAD_WORK = 1 << 25
"""Number of multiplications that are worth starting a thread."""

Floats = NDArray[np.float32]


@dataclass(frozen=True)
class Panels:
    """A rounded matrix, filled up with zeros to whole panels.

    shape: of the matrix itself.
    pairs: its integers, two to an element. A weight has each panel transposed.
    steps: what an integer stands for, in each row.
    """

    shape: tuple[int, ...]
    pairs: NDArray[np.int32]
    steps: Floats


class IntegerProduct(Product):
    """With flame's own routine. Its sums are exact, so the number of threads changes no bit."""

    def why_missing(self) -> str | None:
        try:
            _loops()
        except Exception as error:  # numba has many kinds
            return f"numba fails with {type(error).__name__}; install it again"
        return None

    def prepare(self, weight: Tensor) -> Panels | Tensor:
        if weight.shape[1] > WIDEST:
            return weight
        rounded = _round_rows(weight, panel := _loops().W_PANEL)
        panels = torch.unflatten(
            torch.from_numpy(rounded.pairs), 0, (len(rounded.pairs) // panel, panel)
        )
        # torch aligns its memory with the lines of the cache, which NumPy doesn't.
        return replace(rounded, pairs=panels.mT.contiguous().numpy())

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


def _loops() -> Any:
    from flame.tasks.kernels import integer_loops  # other kernels don't wait for numba

    return integer_loops


def _rounded_linear(x: Tensor, w: Panels, bias: Tensor | None) -> Tensor:
    """Return x W^T + b, followed by the rows that fill up the last panel of x."""
    rounded, outputs = _round_rows(x, _loops().X_PANEL), w.shape[0]
    whole_bias = np.zeros_like(w.steps)
    if bias is not None:
        whole_bias[:outputs] = bias.numpy(force=True)
    y = x.new_empty(len(rounded.steps), len(w.steps))
    _multiply_into(y.numpy(), rounded, w, whole_bias)
    return y[:, :outputs].clone() if outputs < len(w.steps) else y


def _round_rows(matrix: Tensor, panel: int) -> Panels:
    rows, width = matrix.shape
    steps = np.zeros(rows + -rows % panel, np.float32)
    pairs = np.zeros((len(steps), (width + 1) // 2), np.int32)
    _loops().round_rows(matrix.contiguous().numpy(force=True), pairs.view(np.int16), steps)
    return Panels((rows, width), pairs, steps)


def _multiply_into(y: Floats, x: Panels, w: Panels, bias: Floats) -> None:
    """Share the panels of x among as many threads as torch uses."""
    width, panel = x.shape[1], _loops().X_PANEL
    panels = len(y) // panel
    threads = max(1, min(torch.get_num_threads(), y.size * width // THREAD_WORK))

    def multiply_share(thread: int) -> None:
        rows = slice(*(panels * edge // threads * panel for edge in (thread, thread + 1)))
        _loops().multiply(x.pairs[rows], x.steps[rows], w.pairs, w.steps, bias, y[rows])

    if threads == 1:
        multiply_share(0)
        return
    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(multiply_share, range(threads)))
