"""The server's sums over long vectors of float32, in one pass and on all cores.

NumPy widens, multiplies and adds in separate passes, and needs the interpreter lock between them.
The loops in `numba_sums` give the same bits, and are two to three times as fast. Callers use NumPy
unless `suits` holds.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from importlib import import_module
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray

from flame.system.thread_pool import parallel_map, thread_count
from flame.tensors.numba_start import loops_if_they_pay

LOOPS = "flame.tensors.numba_sums"
LONG = 1 << 17
"""The number of values from which a vector is long. Shorter ones never load numba."""
SAVED_NS = 2
"""What numba saves for each value, roughly."""

Array = NDArray[Any]


@dataclass(frozen=True)
class Sum:
    """(first + weights[0] vectors[0] + ...) / divisor in float64, which isn't computed yet.

    vectors: for which `suits` holds.
    weights: None for ones.
    first: a contiguous vector of float64; None for zeros.
    """

    vectors: Sequence[Array] = ()
    weights: Sequence[float] | None = None
    divisor: float = 1.0
    first: Array | None = None

    def __len__(self) -> int:
        return len(self.vectors[0] if self.first is None else self.first)

    def terms(self) -> tuple[Array, Array, Array, float]:
        """Return the fields as the loops take them. The addresses last as long as this object."""
        addresses = np.array([each.ctypes.data for each in self.vectors], np.uintp)
        weights = np.array(self.weights or [1] * len(self.vectors), np.float64)
        first = np.empty(0) if self.first is None else self.first
        return first, addresses, weights, float(self.divisor)


def suits(*vectors: Array, dtype: type = np.float32) -> bool:
    """Whether the functions here can take these vectors together, and are worth loading numba."""
    for each in vectors:
        if type(each) is not np.ndarray or each.size < LONG:
            return False
    kinds = {(each.dtype, each.shape, each.flags.c_contiguous) for each in vectors}
    if kinds != {(np.dtype(dtype), (vectors[0].size,), True)}:
        return False
    return loops_if_they_pay(LOOPS, SAVED_NS * len(vectors) * vectors[0].size) is not None


# Ctrl-C may end the caller before its threads. So these get the `Sum`, which holds the vectors.


def squares(values: Array) -> float:
    """Return ||values||^2."""
    return _squares(Sum([values]), Sum(), is_norm=True)


def squares_of_gap(one: Sum, other: Sum) -> float:
    """Return ||one - other||^2."""
    return _squares(one, other, is_norm=False)


def _squares(one: Sum, other: Sum, *, is_norm: bool) -> float:
    loop = import_module(LOOPS).squares
    return sum_of_spans(lambda *span: loop(one.terms(), other.terms(), is_norm, *span), len(one))


def rounded(total: Sum) -> NDArray[np.float32]:
    """Return a sum in float32."""
    _store((result := np.empty(len(total), np.float32),), [total])
    return result


def wide(totals: Mapping[str, Sum]) -> dict[str, Array]:
    """Return two or three sums in float64, in one pass. Each overwrites its `first`."""
    sums = [*totals.values()]
    results = tuple(np.empty(len(each)) if each.first is None else each.first for each in sums)
    _store(results, sums)
    return dict(zip(totals, results, strict=True))


def _store(results: tuple[Array, ...], sums: list[Sum]) -> None:
    loop = import_module(LOOPS).store
    map_spans(lambda *span: loop(results, tuple(map(Sum.terms, sums)), *span), len(sums[0]))


# ---- Divides a long vector among threads, so that their number changes no bit.


SHORTEST = 1 << 18
"""A thread gets at least so many values, or waking it would take as long as its work."""
MOST = 16
"""More threads would only wait for the memory."""


def halfway(start: int, stop: int) -> int:
    """Return where NumPy's pairwise sum halves a span."""
    return start + (stop - start) // 16 * 8


def map_spans[T](function: Callable[[int, int], T], size: int, most: int = MOST) -> list[T]:
    """Call `function(start, stop)` on the halves of a vector, or on their halves, and so on."""
    cuts = [0, size]
    while len(cuts) <= min(most, thread_count()) and cuts[1] >= 2 * SHORTEST:
        cuts = [cut for span in pairwise(cuts) for cut in (span[0], halfway(*span))] + [size]
    if len(cuts) == 2:
        return [function(0, size)]
    return parallel_map(lambda span: function(*span), pairwise(cuts))


def sum_of_spans(function: Callable[[int, int], float], size: int, most: int = MOST) -> float:
    """Return the pairwise sum of a vector, given a function for that of a span."""
    sums = map_spans(function, size, most)
    while len(sums) > 1:
        sums = [first + second for first, second in zip(sums[::2], sums[1::2], strict=True)]
    return sums[0]
