"""How `server.state` is stored, so that a commit costs what has changed in it.

A large tensor is stored in parts, under the keys NAME|SHAPE|NUMBER. A part that a call has left
unchanged stays the same object, so it isn't copied, hashed or written again. The arrays that the
algorithm works on are kept from one call to the next, and only comparing them takes a whole pass.

This module doesn't import torch.

The server holds its state twice, or three times if `send` reads it.
"""

from collections.abc import Iterator, Mapping, Sequence
from math import prod
from typing import Any

import numpy as np
from numpy.typing import NDArray

from flame.core.tensor import LARGE, Tensor
from flame.methods.algorithm.wire_format import Arrays, frozen
from flame.tensors.result_digests import ResultTensor
from flame.vectors import dtype_name, same_bytes, vector

Stored = Mapping[str, Tensor]
Parts = dict[str, Tensor]
"""The entries of one tensor, by key."""
MARK = "\x1f"
"""Stands for the | of a key. Names may have any character that can be typed."""
SMALLEST_PART, MOST_PARTS = 64 << 10, 512


def name_of_key(key: str) -> str:
    return key.partition(MARK)[0]


def by_name(state: Stored) -> dict[str, Parts]:
    """Return the entries of each tensor."""
    found: dict[str, Parts] = {}
    for key, part in state.items():
        found.setdefault(name_of_key(key), {})[key] = part
    return found


def shape_of(parts: Parts) -> tuple[int, ...]:
    key, first = next(iter(parts.items()))
    return tuple(map(int, key.split(MARK)[1].split("x"))) if MARK in key else first.shape


def as_array(parts: Parts) -> NDArray[Any]:
    """Return a new array with the values."""
    if len(parts) == 1:
        return np.array(vector(next(iter(parts.values())))).reshape(shape_of(parts))
    return np.concatenate([*map(vector, parts.values())]).reshape(shape_of(parts))


def whole(state: Stored, shapes: Mapping[str, tuple[int, ...]] | None = None) -> dict[str, Tensor]:
    """Return the tensors by name. shapes: return only those with such a name and shape."""
    if shapes is not None and not shapes:
        return {}
    return {
        name: parts.get(name) or frozen(as_array(parts))
        for name, parts in by_name(state).items()
        if shapes is None or shapes.get(name) == shape_of(parts)
    }


def has_parts(values: NDArray[Any], parts: Parts) -> bool:
    """Whether an array has the stored values."""
    if values.shape != shape_of(parts):
        return False
    return all(same_bytes(piece, vector(part)) for piece, part in _pieces(values, parts))


def _pieces(values: NDArray[Any], parts: Parts) -> Iterator[tuple[NDArray[Any], Tensor]]:
    flat, start = values.ravel(), 0
    for part in parts.values():
        end = start + prod(part.shape)
        yield flat[start:end].reshape(part.shape), part
        start = end


class StateArrays:
    """Lends the state as arrays that may be changed, and stores what has become of them."""

    def __init__(self) -> None:
        self._spare: dict[str, tuple[NDArray[Any], Parts]] = {}

    def __reduce__(self) -> tuple[Any, ...]:
        """A checkpoint needs no spare arrays."""
        return StateArrays, ()

    def lend(self, state: Stored) -> Arrays:
        """Return an array for each tensor. Nobody else gets these until they are given back."""
        spare, self._spare = self._spare, {}
        return {name: _updated(spare.get(name), parts) for name, parts in by_name(state).items()}

    def give_back(self, arrays: Arrays, state: Stored) -> None:
        """Take lent arrays that are known to have the values of this state."""
        stored = by_name(state)
        self._spare = {name: (values, stored[name]) for name, values in arrays.items()}

    def store(self, arrays: Arrays, before: Stored) -> dict[str, Tensor]:
        """Return the state with these values. It shares its unchanged entries with `before`."""
        state: dict[str, Tensor] = {}
        for name, values in arrays.items():
            for key, piece in self._cut(name, values):
                old = before.get(key)
                if old is not None and same_bytes(piece, vector(old)):
                    state[key] = old
                elif key == name:
                    state[key] = frozen(piece)
                else:
                    state[key] = ResultTensor(dtype_name(piece.dtype), piece.shape, piece.tobytes())
        return state

    def _cut(self, name: str, values: NDArray[Any]) -> Sequence[tuple[str, NDArray[Any]]]:
        if values.nbytes < LARGE:
            return [(name, values)]
        part_bytes = SMALLEST_PART * -(-values.nbytes // (SMALLEST_PART * MOST_PARTS))
        flat, size = values.ravel(), part_bytes // values.itemsize
        head = MARK.join((name, "x".join(map(str, values.shape)), ""))
        starts = enumerate(range(0, flat.size, size))
        return [(f"{head}{number:03}", flat[start : start + size]) for number, start in starts]


def _updated(spare: tuple[NDArray[Any], Parts] | None, parts: Parts) -> NDArray[Any]:
    """Return a spare array with the parts that differ copied in, or a new one."""
    if spare is None:
        return as_array(parts)
    (values, had), dtype = spare, vector(next(iter(parts.values()))).dtype
    if had.keys() != parts.keys() or (values.shape, values.dtype) != (shape_of(parts), dtype):
        return as_array(parts)
    for (piece, part), old in zip(_pieces(values, parts), had.values(), strict=True):
        if part is not old:
            piece[...] = vector(part)
    return values
