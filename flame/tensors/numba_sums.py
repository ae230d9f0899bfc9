"""The sums of `flame.vectors` for long vectors of float32, in one pass.

They do the operations of NumPy in NumPy's order. Without `fastmath`, numba neither reorders a sum
nor fuses it with a product, so the bits are equal.
"""

from collections.abc import Callable
from typing import Any

import numpy as np
from llvmlite import ir
from numba import carray, njit, types
from numba.core import cgutils
from numba.extending import intrinsic
from numpy.typing import NDArray

from flame.tensors.numba_cache import compiled

Array = NDArray[Any]
Terms = tuple[Array, Array, Array, float]
"""The fields of a `vectors.Sum`, with addresses in place of its vectors."""
TERMS = "Tuple((f8[::1], uintp[::1], f8[::1], f8))"

TILE = 256
"""All vectors are added to so many sums at a time, which stay in the processor's first cache."""
LEAF = 128
"""NumPy's pairwise sum halves a span until it has at most so many values."""

inlined: Callable[[Any], Any] = njit(error_model="numpy", forceinline=True)


def _pointer(context: Any, address: Any) -> Any:
    """Turn an address into a pointer. Given the arrays, numba would compile for each number."""
    kind = types.CPointer(types.float32)

    def emit(target: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        return builder.inttoptr(arguments[0], target.get_value_type(kind))

    return kind(address), emit


pointer = intrinsic(_pointer)


@inlined
def _values(addresses: Array, each: int, at: int, size: int) -> Any:
    return carray(pointer(addresses[each] + np.uintp(4 * at)), size)


@inlined
def _fill(tile: Array, terms: Terms, at: int, size: int) -> None:
    """Write `size` values of a sum into the tile, beginning with the value at `at`."""
    first, addresses, weights, divisor = terms
    begun, in_fours = first[at:], len(weights) // 4 * 4
    for i in range(size):
        tile[i] = begun[i] if len(first) else 0.0
    for k in range(0, in_fours, 4):  # memory serves several vectors at once faster
        a, b = _values(addresses, k, at, size), _values(addresses, k + 1, at, size)
        c, d = _values(addresses, k + 2, at, size), _values(addresses, k + 3, at, size)
        p, q, r, s = weights[k], weights[k + 1], weights[k + 2], weights[k + 3]
        for i in range(size):
            tile[i] = tile[i] + a[i] * p + b[i] * q + c[i] * r + d[i] * s
    for k in range(in_fours, len(weights)):
        a, p = _values(addresses, k, at, size), weights[k]
        for i in range(size):
            tile[i] += a[i] * p
    if divisor != 1:
        for i in range(size):
            tile[i] /= divisor


def _store(results: tuple[Array, ...], sums: tuple[Terms, ...]) -> None:
    tile = np.empty(TILE)
    for at in range(0, len(results[0]), TILE):
        for each in range(len(sums)):
            part = results[each][at : at + TILE]
            _fill(tile, sums[each], at, len(part))
            for i in range(len(part)):
                part[i] = tile[i]


def _eight_sums(context: Any, values: Any, rows: Any) -> Any:
    """Sum the squares in each of eight columns. numba's own loop would use no vector registers."""
    result, wide = types.UniTuple(types.float64, 8), ir.VectorType(ir.DoubleType(), 8)

    def emit(target: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        row = ir.VectorType(target.get_value_type(values.dtype), 8)
        data = target.make_array(values)(target, builder, arguments[0]).data
        data = builder.bitcast(data, row.as_pointer())
        sums = cgutils.alloca_once_value(builder, wide(None))
        with cgutils.for_range(builder, arguments[1]) as loop:
            x = builder.load(builder.gep(data, [loop.index]), align=1)
            x = builder.fpext(x, wide)
            builder.store(builder.fadd(builder.load(sums), builder.fmul(x, x)), sums)
        return builder.load(builder.bitcast(sums, target.get_value_type(result).as_pointer()))

    return result(values, rows), emit


eight_sums = intrinsic(_eight_sums)


@inlined
def _squares_of_leaf(values: Array, size: int) -> float:
    """Sum the squares as NumPy does: in eight running sums, and then the rest one by one."""
    a, b, c, d, e, f, g, h = eight_sums(values, size // 8)
    total: float = ((a + b) + (c + d)) + ((e + f) + (g + h))
    for i in range(size // 8 * 8, size):
        total += np.float64(values[i]) ** 2
    return total


def _squares(one: Terms, other: Terms, is_norm: bool, length: int) -> float:
    """Sum the squares of `one - other` pairwise; with `is_norm`, those of the vector in `one`.

    A stack holds the open spans, since numba's cache isn't safe for functions that recurse.
    """
    gap, tile = np.empty(LEAF), np.empty(LEAF)
    stops, first_halves, depth, at = np.full(64, length), np.empty(64), 0, 0
    while True:
        while stops[depth] - at > LEAF:
            stops[depth + 1] = at + (stops[depth] - at) // 16 * 8
            depth += 1
        size = stops[depth] - at
        if is_norm:
            total: float = _squares_of_leaf(_values(one[1], 0, at, size), size)
        else:
            _fill(gap, one, at, size)
            _fill(tile, other, at, size)
            for i in range(size):
                gap[i] -= tile[i]
            total = _squares_of_leaf(gap, size)
        at += size
        while depth and stops[depth - 1] == at:
            depth -= 1
            total = first_halves[depth] + total
        if not depth:
            return total
        first_halves[depth - 1], stops[depth] = total, stops[depth - 1]


_STORED = ("f4", 1), ("f8", 2), ("f8", 3)
store = compiled(
    _store, [f"void(UniTuple({t}[::1], {n}), UniTuple({TERMS}, {n}))" for t, n in _STORED]
)
squares = compiled(_squares, f"f8({TERMS}, {TERMS}, b1, i8)")
