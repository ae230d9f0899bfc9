"""x W^T + b in 16-bit integers, of which a processor multiplies twice as many at a time as floats.

A row of n values is rounded by about sqrt(n) / 160 000 of its norm. So a few values that are far
larger than the rest of their row cost the rest their digits. A row with a value that isn't finite
gives NaN, and one whose norm is below 1e-33 may count as zeros.

torch's own integer products have 8 bits, which is too coarse for gradients.
"""

import platform
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from hashlib import blake2b
from pathlib import Path
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.nn.functional import linear

from flame.folders import state_folder
from flame.system.cpu_clocks import process_time
from flame.system.durable_files import write_once
from flame.system.flame_source import cache_mark
from flame.tasks.kernels.linear_products import Product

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
    from flame.tasks.kernels import int16_loops  # other kernels don't wait for numba

    return int16_loops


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


# ---- Finds out whether a product is right, and faster than torch's own, on this processor.
#
# Times are noisy, and each product rounds in its own way. If every process of a run decided for
# itself, they could compute different bits. So the first verdict is kept in
# `$XDG_STATE_HOME/flame/kernels`, for this processor and this version of torch, and all later
# processes follow it. Delete that folder to try again; earlier runs may then not replay or resume.


PASSED = "passed"
ROWS, INPUTS, OUTPUTS = 250, 768, 1024
REPEATS = 7
LEAST_GAIN = 1.1
"""A product must be so many times faster than torch's own to be worth a copy of the weights."""
TOLERANCE = {torch.float32: 1e-5, torch.bfloat16: 1e-2, torch.int16: 1e-3}
"""Largest error, relative to the norm of the result."""


@cache
def verdict(product: Product) -> str:
    """Return PASSED, or why the product isn't used."""
    if why := product.why_missing():  # not kept, since an installation may be mended
        return why
    path = _verdict_file(product)
    if kept := _read(path):
        return kept
    found = try_product(product)
    with suppress(OSError):
        write_once(path, found.encode())
    return _read(path) or found


@torch.no_grad()
def try_product(product: Product) -> str:
    """Compare a product with float64, and time it beside torch's own."""
    generator = torch.Generator().manual_seed(0)
    x = torch.randn(ROWS, INPUTS, generator=generator, dtype=torch.float32)
    weight = torch.randn(OUTPUTS, INPUTS, generator=generator, dtype=torch.float32)
    bias = torch.randn(OUTPUTS, generator=generator, dtype=torch.float32) * INPUTS**0.5
    try:
        prepared = product.prepare(weight)
        result = product.multiply(x, prepared, bias)
    except AttributeError, RuntimeError, TypeError:
        return "torch doesn't have it for this processor"
    exact = linear(x.double(), weight.double(), bias.double())
    error = float((result - exact).norm() / exact.norm())
    if not error <= TOLERANCE[product.dtype]:
        return f"its results are off by {error:.1e} of their norm"
    own_s, fast_s = [], []
    for _ in range(REPEATS):
        own_s.append(_seconds(lambda: linear(x, weight, bias)))
        fast_s.append(_seconds(lambda: product.multiply(x, prepared, bias)))
    if min(own_s) < LEAST_GAIN * min(fast_s):
        return f"it takes {min(fast_s) / max(min(own_s), 1e-9):.2f} times as long as torch's own"
    return PASSED


def _seconds(call: Callable[[], object]) -> float:
    started = process_time()
    call()
    return process_time() - started


def _read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace").strip()
    except OSError:
        return ""


def _verdict_file(product: Product) -> Path:
    # Hosts with different processors may share a home folder.
    features: list[tuple[str, object]] = sorted(
        getattr(torch.cpu, "get_capabilities", dict)().items()
    )
    machine = [torch.__version__, platform.machine(), features or platform.node()]
    if product is INT16:  # the others are torch's code
        machine.append(cache_mark("trial of int16"))
    digest = blake2b(repr(machine).encode(), digest_size=8).hexdigest()
    return state_folder() / "kernels" / f"{digest}-{product.name.replace(' ', '-')}"
