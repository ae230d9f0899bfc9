"""Lets oneDNN compute a model's large matrix products, where torch's MKL neglects AVX-512.

While a job runs, torch's kernels for `mm` and `addmm` are replaced. That is below autograd, so it
serves any model and any `fit`. Other threads keep torch's bits. Only shapes and the processor's
flags decide, never a timing or a sample, so all processes of a run agree.

oneDNN keeps a routine of half a megabyte for each shape. So it gets only products in which two
sizes are those of a weight, and the third, which varies with the batch, is rounded up.
"""

import threading
import warnings
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn.functional import pad

from flame.tasks.kernels.linear_products import PACKED_FLOAT32, padded_rows

LARGE = 1 << 23
"""The multiplications from which oneDNN gains more than its call costs."""
WORTH_DETOUR = 1 << 25
"""Those that a model's largest product needs, as its small ones then go through Python too."""
NARROWEST, FEWEST_TERMS = 8, 128
"""The least size of any side, and the least rows of a batch for the gradient of a weight."""
DIGITS = 3
"""The binary digits to which the rows of a batch are rounded up."""
TOKENS = 16
"""The rows that a sample is taken to have in a transformer."""
REPLACED = "mm", "mm.out", "addmm", "addmm.out"

Shapes = frozenset[tuple[int, ...]]


def gaining_shapes(module: nn.Module, batch: int) -> Shapes:
    """Return the shapes of a model's matrices, both ways; none if the detour would only cost."""
    parts = [*module.modules()]
    shapes = {
        tuple(each.shape)
        for part in parts
        if not isinstance(part, nn.Embedding | nn.EmbeddingBag | nn.LSTM)
        for each in part.parameters(recurse=False)
        if each.dim() == 2 and each.dtype == torch.float32 and min(each.shape) >= NARROWEST
    }
    has_tokens = any(type(part).__name__.endswith(("LayerNorm", "RMSNorm")) for part in parts)
    rows = batch * (TOKENS if has_tokens else 1)
    is_large = any(rows * high * wide >= WORTH_DETOUR for high, wide in shapes)
    if not (is_large and rows >= NARROWEST and _suits_processor() and _works()):
        return frozenset()
    return frozenset(shapes | {each[::-1] for each in shapes})


def _suits_processor() -> bool:
    has: dict[str, Any] = getattr(torch.cpu, "get_capabilities", dict)()
    is_amd = has.get("sse4a")  # on Intel's processors, MKL uses AVX-512 itself
    mkl: Any = torch.backends.mkl
    return bool(is_amd and has.get("avx512_f") and mkl.is_available())


@cache
def _works() -> bool:
    """Whether this torch has the private names, and they give exact sums of whole numbers."""
    x = (torch.arange(250 * 256, device="cpu") % 251).float().view(250, 256)
    try:
        # torch warns once in a process that a kernel is replaced.
        with warnings.catch_warnings(action="ignore"), large_products(frozenset({(256, 250)})):
            found = torch.mm(x, x.T, out=x.new_empty(250, 250))
    except AttributeError, RuntimeError, TypeError:
        return False
    return torch.equal(found.double(), x.double() @ x.double().T)


class _Thread(threading.local):
    shapes: Shapes = frozenset()


class _Replacement:
    """torch has one table of kernels for all threads, so their jobs share the replacement."""

    def __init__(self) -> None:
        self._lock, self._jobs, self._undo = threading.Lock(), 0, ExitStack()
        # torch would free a removed kernel while another thread waits in it for Python's lock.
        self._recent = deque[object](maxlen=1024)

    def __enter__(self) -> None:
        with self._lock:
            if not self._jobs:
                self._replace()
            self._jobs += 1

    def __exit__(self, *_: object) -> None:
        with self._lock:
            self._jobs -= 1
            if not self._jobs:
                self._undo.close()

    def _replace(self) -> None:
        kernels: Any = torch.library
        with ExitStack() as undo:
            library = undo.enter_context(kernels._scoped_library("aten", "IMPL"))
            for name in REPLACED:
                present = partial(kernels.get_kernel, f"aten::{name}", torch._C.DispatchKey.CPU)
                library.impl(name, partial(_product, present()), "CPU", with_keyset=True)
                self._recent.append(present())
            self._undo = undo.pop_all()


THREAD, REPLACEMENT = _Thread(), _Replacement()


@contextmanager
def large_products(shapes: Shapes) -> Iterator[None]:
    """Let this thread multiply with oneDNN for a while. shapes: from `gaining_shapes`."""
    with REPLACEMENT:
        before, THREAD.shapes = THREAD.shapes, shapes
        try:
            yield
        finally:
            THREAD.shapes = before


def _product(own: Any, keys: Any, *operands: Tensor, **named: Any) -> Any:
    """operands: a bias if it is `addmm`, and two factors. named: `beta`, `alpha` and `out`."""
    with torch._C.DisableTorchFunction():
        if not (_gains(*operands[-2:]) and _is_usual(operands, **named)):
            return own.call_boxed(keys, *operands, **named)
        result = _by_onednn(*operands[-2:], *operands[:-2])
        return named["out"].copy_(result) if "out" in named else result


def _gains(a: Tensor, b: Tensor) -> bool:
    if a.dim() != 2 or b.dim() != 2:
        return False
    (rows, terms), (other_terms, columns) = a.shape, b.shape
    if rows * terms * columns < LARGE or terms != other_terms:
        return False
    if (terms, columns) in THREAD.shapes:
        return rows >= NARROWEST
    return (rows, columns) in THREAD.shapes and terms >= FEWEST_TERMS


def _is_usual(
    operands: tuple[Tensor, ...], beta: Any = 1, alpha: Any = 1, out: Tensor | None = None
) -> bool:
    """Whether it is a linear map in float32. torch computes the rest, or says what is wrong."""
    *bias, a, b = operands
    given = operands if out is None else (*operands, out)
    return (
        beta == alpha == 1
        and all(each.dtype == torch.float32 for each in given)
        and all(each.shape == b.shape[1:] for each in bias)
        and (out is None or out.shape == (len(a), b.shape[1]))
    )


def _by_onednn(a: Tensor, b: Tensor, bias: Tensor | None = None) -> Tensor:
    rows, terms = a.shape
    if b.shape in THREAD.shapes:
        if more := padded_rows(rows, DIGITS) - rows:
            a = pad(a, (0, 0, 0, more))
    elif more := padded_rows(terms, DIGITS) - terms:
        a, b = pad(a, (0, more)), pad(b, (0, 0, 0, more))
    weight = b.T if b.T.is_contiguous() else b.contiguous().T
    bias = None if bias is None else bias.contiguous()
    # A slice would be a view, which autograd wouldn't let the model change in place.
    return PACKED_FLOAT32.multiply_rows(a, weight, bias).resize_(rows, b.shape[1])
