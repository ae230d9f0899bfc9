"""The server's arithmetic on long vectors of float32, in one pass and on all cores.

NumPy widens, multiplies and adds in separate passes, and needs the interpreter lock between them.
`vector_loops.c` does the same operations in the same order. So a machine without a C compiler is
only
slower: there `suits` is False, and callers use NumPy. numba would cost each process that has a
large model half a second and 125 MB.

What a thread is given holds its arrays, and not only their addresses: Ctrl-C may end the caller.
"""

import ctypes
from collections.abc import Callable, Mapping, Sequence
from ctypes import POINTER, c_double, c_size_t, c_void_p
from functools import cache, partial
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from flame.system.thread_pool import parallel_map, thread_count
from flame.tensors.c_compiler import compiled_library

LONG = 1 << 17
"""Number of values from which the library is used. Fewer never start a compiler."""
SOURCE = Path(__file__).with_suffix(".c")

Array = NDArray[Any]


class Sum(ctypes.Structure):
    """(first + weights[0] vectors[0] + ...) / divisor in float64, which isn't computed yet.

    vectors: for which `suits` holds.
    weights: None for ones.
    first: a contiguous vector of float64; None for zeros.
    """

    _fields_ = (
        ("first", c_void_p),
        ("vectors", POINTER(c_void_p)),
        ("weights", POINTER(c_double)),
        ("count", c_size_t),
        ("divisor", c_double),
    )

    def __init__(
        self,
        vectors: Sequence[Array] = (),
        weights: Sequence[float] | None = None,
        divisor: float = 1.0,
        first: Array | None = None,
    ) -> None:
        count = len(vectors)
        factors = (c_double * count)(*(weights or [1.0] * count))
        address = None if first is None else first.ctypes.data
        super().__init__(address, _addresses(vectors), factors, count, divisor)
        self.arrays = [*vectors] if first is None else [first, *vectors]  # keeps their memory


def _addresses(arrays: Sequence[Array]) -> Any:
    return (c_void_p * len(arrays))(*(each.ctypes.data for each in arrays))


_SPAN = c_size_t, c_size_t
_SIGNATURES = {
    "squares": (c_double, c_void_p, *_SPAN),
    "squares_of_gap": (c_double, POINTER(Sum), POINTER(Sum), *_SPAN),
    "store_rounded": (None, POINTER(Sum), c_void_p, *_SPAN),
    "store_each": (None, POINTER(Sum), c_void_p, c_size_t, *_SPAN),
}


def suits(*vectors: Array, dtype: type = np.float32) -> bool:
    """Whether the functions here can take these vectors together."""
    for each in vectors:
        if type(each) is not np.ndarray or each.size < LONG:
            return False
    kinds = {(each.dtype, each.shape, each.flags.c_contiguous) for each in vectors}
    return kinds == {(np.dtype(dtype), (vectors[0].size,), True)} and library() is not None


def squares(values: Array) -> float:
    """Return ||values||^2."""
    return sum_of_spans(partial(library().squares, values.ctypes), len(values))


def squares_of_gap(one: Sum, other: Sum) -> float:
    """Return ||one - other||^2."""
    return sum_of_spans(partial(library().squares_of_gap, one, other), len(one.arrays[0]))


def rounded(total: Sum) -> NDArray[np.float32]:
    """Return a sum in float32."""
    result = np.empty(len(total.arrays[0]), np.float32)
    map_spans(partial(library().store_rounded, total, result.ctypes), len(result))
    return result


def wide(totals: Mapping[str, Sum]) -> dict[str, Array]:
    """Return sums in float64, in one pass over their vectors. Each overwrites its `first`."""
    sums = [*totals.values()]
    results = [each.arrays[0] if each.first else np.empty(len(each.arrays[0])) for each in sums]

    def store(start: int, stop: int) -> None:
        library().store_each((Sum * len(sums))(*sums), _addresses(results), len(sums), start, stop)

    map_spans(store, len(results[0]))
    return dict(zip(totals, results, strict=True))


@cache
def library() -> Any:
    """Return the library; None if it can't be compiled, or rounds otherwise than NumPy."""
    if (compiled := compiled_library(SOURCE, _SIGNATURES)) is None:
        return None
    size = 20_011  # older versions of NumPy sum more than 8192 values in another order
    x, v = np.tan(np.arange(2 * size, dtype=np.float32)).reshape(2, size)
    total, gap = np.empty(size), Sum([x, v], [0.3, 0.7], 3.0)
    compiled.store_each(gap, _addresses([total]), 1, 0, size)
    right = (0.3 * x.astype(np.float64) + 0.7 * v.astype(np.float64)) / 3
    squared = compiled.squares_of_gap(gap, Sum(), 0, size)
    is_equal = np.array_equal(total, right) and squared == np.add.reduce(right * right)
    return compiled if is_equal else None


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
