"""The clients that can be selected, at a few bytes for each that never is."""

from array import array
from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import Any, overload

import numpy as np
from numpy.typing import NDArray

from flame.core.client_names import InTurn, Names
from flame.policies.select.view import FreeColumns
from flame.tensors.client_draws import Texts, hash_each, texts_of
from flame.vectors import Vector

ABSENT = -1


class FreeNodes(FreeColumns):
    """The clients that can be selected: a sequence with O(1) index, add and remove.

    At first it has all `nodes` in order. samples: of each client.
    """

    def __init__(self, nodes: Names, samples: Mapping[str, int] | None = None) -> None:
        self._nodes, self._samples, self._size = nodes, samples or {}, len(nodes)
        self._order = array("i", np.arange(len(nodes), dtype=np.intc).tobytes())
        """The number of the client at each place."""
        self._places = self._order[:]
        self._mark: int | None = None

    def __len__(self) -> int:
        return self._size

    @overload
    def __getitem__(self, place: int) -> str: ...
    @overload
    def __getitem__(self, place: slice) -> list[str]: ...
    def __getitem__(self, place: int | slice) -> str | list[str]:
        found, nodes, order = range(self._size)[place], self._nodes, self._order
        if isinstance(found, range):
            return [nodes[order[each]] for each in found]
        return nodes[order[found]]

    def __iter__(self) -> Iterator[str]:
        return map(self._nodes.__getitem__, self._order[: self._size])

    def __contains__(self, node: Any) -> bool:
        return node in self._nodes and self._places[int(node[1:])] != ABSENT

    def texts(self) -> Texts:
        return texts_of(self._nodes)[self._numbers()]

    def samples(self) -> Vector:
        return self._all_samples[self._numbers()]

    def places(self) -> NDArray[np.intc]:
        return np.frombuffer(self._places, np.intc)

    @property
    def fingerprint(self) -> str:
        """Sixteen hex digits that depend on the members, not on their order.

        Kept up to date from the first use on, as it takes O(N).
        """
        if self._mark is None:
            marks = np.frombuffer(self._marks, np.uint64)[self._numbers()]
            self._mark = int(np.bitwise_xor.reduce(marks))
        return f"{self._mark:016x}"

    def add(self, node: str) -> None:
        """Add a client that isn't there, at the end."""
        number = self._nodes.index(node)
        self._order[self._size], self._places[number] = number, self._size
        self._size += 1
        if self._mark is not None:
            self._mark ^= self._marks[number]

    def place_of(self, node: str) -> int:
        """Return the index of a client. Raises KeyError if it isn't there."""
        place = self._places[int(node[1:])] if node in self._nodes else ABSENT
        if place == ABSENT:
            raise KeyError(node)
        return place

    def index(self, node: str, start: int = 0, stop: int | None = None) -> int:
        if node not in self or self.place_of(node) not in range(self._size)[start:stop]:
            raise ValueError(f"`{node}` isn't free")
        return self.place_of(node)

    def remove(self, node: str) -> None:
        """Remove a client; the last one moves to its index. Raises KeyError if it isn't there."""
        place, order = self.place_of(node), self._order
        self._size -= 1
        number, last = order[place], order[self._size]
        order[place], self._places[last] = last, place
        self._places[number] = ABSENT
        if self._mark is not None:
            self._mark ^= self._marks[number]

    def _numbers(self) -> NDArray[np.intc]:
        return np.frombuffer(self._order, np.intc)[: self._size]

    @cached_property
    def _marks(self) -> "array[int]":
        return array("Q", hash_each(b"", texts_of(self._nodes)).tobytes())

    @cached_property
    def _all_samples(self) -> Vector:
        samples, nodes = self._samples, self._nodes
        listed = samples.dealt if isinstance(samples, InTurn) else [samples[n] for n in nodes]
        return np.resize(np.array(listed, np.float64), len(nodes))

    def __getstate__(self) -> tuple[Any, ...]:
        """Only the clients that have moved are stored."""
        numbers = self._numbers()
        moved = np.flatnonzero(numbers != np.arange(self._size))
        return self._nodes, self._samples, self._size, moved, numbers[moved], self._mark

    def __setstate__(self, state: tuple[Any, ...]) -> None:
        nodes, samples, size, moved, numbers, mark = state
        FreeNodes.__init__(self, nodes, samples)
        self._size, self._mark = size, mark
        self._numbers()[moved] = numbers
        places = np.frombuffer(self._places, np.intc)
        places[:] = ABSENT
        places[self._numbers()] = np.arange(size)
