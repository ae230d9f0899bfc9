"""Finds out whether a product is right, and faster than torch's own, on this processor.

Times are noisy, and each product rounds in its own way. If every process of a run decided for
itself, they could compute different bits. So the first verdict is kept in
`$XDG_STATE_HOME/flame/kernels`, for this processor and this version of torch, and all later
processes follow it. Delete that folder to try again; earlier runs may then not replay or resume.
"""

import platform
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from hashlib import blake2b
from pathlib import Path

import torch
from torch.nn.functional import linear

from flame.folders import state_folder
from flame.system.clocks import process_time
from flame.system.durable import write_once
from flame.system.marks import cache_mark
from flame.tasks.kernels.integers import INT16
from flame.tasks.kernels.products import Product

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
