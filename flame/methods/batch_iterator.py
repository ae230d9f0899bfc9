"""The batches of an own loop, which notice if they are taken for a `DataLoader`."""

from collections.abc import Callable, Generator
from typing import Any, Self

Pair = tuple[Any, Any]


class SinglePass(Generator[Pair]):
    """A generator that calls `on_empty_pass` if a loop over it finds it used up by the one before.

    A loop that takes a few batches at a time also ends with an empty pass. So the pass before must
    have had most of the batches.
    """

    def __init__(self, batches: Generator[Pair], on_empty_pass: Callable[[], None]) -> None:
        self._batches, self._on_empty_pass = batches, on_empty_pass
        self._taken = self._in_this_pass = self._in_last_pass = 0

    def __iter__(self) -> Self:
        if self._in_this_pass:
            self._in_last_pass, self._in_this_pass = self._in_this_pass, 0
        return self

    def send(self, value: None) -> Pair:
        if (batch := next(self._batches, None)) is None:
            if not self._in_this_pass and 2 * self._in_last_pass > self._taken:
                self._on_empty_pass()
            raise StopIteration
        self._taken += 1
        self._in_this_pass += 1
        return batch

    def throw(self, kind: Any, value: Any = None, traceback: Any = None, /) -> Pair:
        return self._batches.throw(value or kind)
