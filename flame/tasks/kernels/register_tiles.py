"""Small matrices of float32 that numba keeps in the processor's vector registers.

numba's own loops keep their sums in memory. With tiles, no sum is reordered and no `fastmath` is
needed. `rows` and `width` must be constants. As in numba's arrays, no index is checked.
"""

from collections.abc import Callable, Iterator
from itertools import product
from pathlib import Path
from typing import Any
from zlib import crc32

from llvmlite import ir
from numba import types
from numba.core import cgutils
from numba.extending import intrinsic, models, register_model
from numpy.typing import NDArray

from flame.tensors import numba_cache

Array = NDArray[Any]
Loops = Callable[..., None]
Emitter = tuple[Any, Callable[..., Any]]
"""What numba asks of an intrinsic, given the types of a call: a signature, and what emits code."""


class Tile(types.Type):  # type: ignore[misc]
    """`width` is 1, 8 or a multiple of 16. registers: the row and the first column of each."""

    def __init__(self, rows: int, width: int) -> None:
        self.rows, self.width = rows, width
        self.register = ir.VectorType(ir.FloatType(), min(width, 16))
        self.registers = [*product(range(rows), range(0, width, 16))]
        super().__init__(f"Tile({rows}, {width})")


@register_model(Tile)
class _InRegisters(models.PrimitiveModel):  # type: ignore[misc]
    def __init__(self, manager: Any, tile: Tile) -> None:
        super().__init__(manager, tile, ir.ArrayType(tile.register, len(tile.registers)))


def _addresses(context: Any, builder: Any, signature: Any, given: Any, tile: Tile) -> Iterator[Any]:
    values = context.make_array(signature.args[0])(context, builder, given[0])
    at, step = given[1:3]
    for row, column in tile.registers:
        shift = builder.add(builder.mul(step, step.type(row)), step.type(column))
        address = builder.gep(builder.gep(values.data, [at]), [shift])
        yield builder.bitcast(address, tile.register.as_pointer())


def _read(_: Any, values: Any, at: Any, step: Any, rows: Any, width: Any) -> Emitter:
    """Return the tile whose row r is `values.flat[at + r * step :][:width]`."""
    tile = Tile(rows.literal_value, width.literal_value)

    def emit(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        addresses = _addresses(context, builder, signature, given, tile)
        return cgutils.pack_array(builder, [builder.load(each, align=4) for each in addresses])

    return tile(values, types.intp, types.intp, rows, width), emit


def _write(_: Any, values: Any, at: Any, step: Any, tile: Tile) -> Emitter:
    """Put a tile where `read` would find it, from the first row to the last."""

    def emit(context: Any, builder: Any, signature: Any, given: Any) -> None:
        for index, address in enumerate(_addresses(context, builder, signature, given, tile)):
            builder.store(builder.extract_value(given[3], index), address, align=4)

    return types.void(values, types.intp, types.intp, tile), emit


def _by_register(step: Callable[..., Any], sums: Tile, left: Tile, right: Tile) -> Emitter:
    def emit(context: Any, builder: Any, signature: Any, given: Any) -> Any:
        def register(value: Any, tile: Tile, row: int, column: int) -> Any:
            index = tile.registers.index((row % tile.rows, column % tile.width))
            found = builder.extract_value(value, index)
            lanes = [lane % tile.width for lane in range(sums.register.count)]
            order = ir.VectorType(ir.IntType(32), len(lanes))(lanes)
            return builder.shuffle_vector(found, found, order)

        operands = [*zip(given, signature.args, strict=True)]
        results = [
            step(builder, *(register(*each, *place) for each in operands))
            for place in sums.registers
        ]
        return cgutils.pack_array(builder, results)

    return sums(sums, left, right), emit


def _add_product(_: Any, sums: Tile, left: Tile, right: Tile) -> Emitter:
    """Return `sums + left * right`. A single row or column is repeated, as in NumPy."""

    def step(builder: Any, total: Any, a: Any, b: Any) -> Any:
        return builder.fadd(total, builder.fmul(a, b, flags=["contract"]), flags=["contract"])

    return _by_register(step, sums, left, right)


def _add_pair_products(_: Any, sums: Tile, left: Tile, right: Tile) -> Emitter:
    """The same for the bits of other types: a sum is an int32, and a factor is two of int16.

    Both products are added. LLVM finds the one instruction that x86 has for all this.
    """
    lanes = sums.register.count
    whole, wide = (ir.VectorType(ir.IntType(32), count) for count in (lanes, 2 * lanes))
    narrow = ir.VectorType(ir.IntType(16), 2 * lanes)

    def step(builder: Any, total: Any, *factors: Any) -> Any:
        terms = builder.mul(*(builder.sext(builder.bitcast(x, narrow), wide) for x in factors))
        orders = (whole([*range(first, 2 * lanes, 2)]) for first in (0, 1))
        pairs = builder.add(*(builder.shuffle_vector(terms, terms, order) for order in orders))
        return builder.bitcast(builder.add(builder.bitcast(total, whole), pairs), sums.register)

    return _by_register(step, sums, left, right)


read, write = intrinsic(prefer_literal=True)(_read), intrinsic(_write)
add_product, add_pair_products = intrinsic(_add_product), intrinsic(_add_pair_products)


def compiled(function: Loops, signature: str, *constants: int, **options: Any) -> Loops:
    """Compile loops that use tiles. constants: those from outside their file."""
    # numba sees a change of the function's file only, so it also gets a digest of this one.
    digest = crc32(Path(__file__).read_bytes())
    return numba_cache.compiled(function, f"void({signature})", *constants, digest, **options)
