"""Names of clients, and values by name, that cost nothing until they are used: of 10^6 clients
most are never selected.
"""

from collections.abc import Callable, Collection, ItemsView, Iterator, Mapping, Sequence, ValuesView
from functools import lru_cache
from itertools import chain, cycle, islice
from typing import Any, overload


class Names(Sequence[str]):
    """t0, t1, ...: zero-padded, so that they sort by number. None is stored."""

    def __init__(self, count: int) -> None:
        self._numbers, self._form = range(count), f"t%0{len(str(count - 1))}d"
        self._last = self._form % (count - 1) if count else ""

    def __len__(self) -> int:
        return len(self._numbers)

    @overload
    def __getitem__(self, place: int) -> str: ...
    @overload
    def __getitem__(self, place: slice) -> list[str]: ...
    def __getitem__(self, place: int | slice) -> str | list[str]:
        if isinstance(place, slice):
            return [self._form % number for number in self._numbers[place]]
        return self._form % self._numbers[place]

    def __iter__(self) -> Iterator[str]:
        return map(self._form.__mod__, self._numbers)

    def __contains__(self, name: object) -> bool:
        return isinstance(name, str) and _number_of(name, self._last) is not None

    def index(self, name: str, start: int = 0, stop: int | None = None) -> int:
        """Return the place of a name, in O(1)."""
        place = _number_of(name, self._last) if isinstance(name, str) else None
        is_whole = start == 0 and stop is None
        if place is not None and (is_whole or place in self._numbers[start:stop]):
            return place
        raise ValueError(f"`{name}` isn't one of {len(self)} names")

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Names) and self._numbers == other._numbers

    def __hash__(self) -> int:
        return len(self)


class WithUnseen(list[str]):
    """The names, and between them at these rising places those of `unseen_names`."""

    def __init__(self, names: Names, places: Sequence[int]) -> None:
        unseen, others = dict(zip(places, unseen_names(len(places)), strict=True)), iter(names)
        super().__init__(unseen.get(at) or next(others) for at in range(len(names) + len(places)))
        self._places = {name: place for place, name in enumerate(self)}

    def __contains__(self, name: object) -> bool:
        return name in self._places

    def index(self, name: str, *limits: Any) -> int:
        """Return the place of a name, in O(1)."""
        return self._places[name] if name in self and not limits else super().index(name, *limits)


def unseen_names(count: int) -> list[str]:
    """Return u0, u1, ...: clients that have data, but never take part."""
    return [f"u{number}" for number in range(count)]


def is_unseen(name: str) -> bool:
    return name.startswith("u")


@lru_cache(1024)  # each job asks about ten times
def _number_of(name: str, last: str) -> int | None:
    is_within = len(name) == len(last) and "t" < name <= last
    return int(name[1:]) if is_within and name.isascii() and name[1:].isdecimal() else None


class Lazy[T](Mapping[str, T]):
    """Values by name. `make` creates each when it is first used.

    names: the first ones, with a fast `in`. Others can be added.
    """

    def __init__(self, names: Collection[str], make: Callable[[str], T]) -> None:
        self._names, self._make = names, make
        self._made: dict[str, T] = {}
        self._added: dict[str, None] = {}

    def __getitem__(self, name: str) -> T:
        found = self._made.get(name)
        if found is None:
            if name not in self._names:
                raise KeyError(name)
            found = self._made[name] = self._make(name)
        return found

    def used(self) -> list[str]:
        """Return the names whose values have been made."""
        return [*self._made]

    def made(self, name: str) -> T | None:
        """Return a value if it has been used. Raises KeyError for an unknown name."""
        found = self._made.get(name)
        if found is None and name not in self._names:
            raise KeyError(name)
        return found

    def add(self, name: str, value: T) -> None:
        """Add a name with its value."""
        self._made[name], self._added[name] = value, None

    def __contains__(self, name: object) -> bool:
        return name in self._made or name in self._names

    def __iter__(self) -> Iterator[str]:
        return chain(self._names, self._added)

    def __len__(self) -> int:
        return len(self._names) + len(self._added)


class Derived[T](Lazy[T]):
    """Values that never change. A pickle leaves them out, as they can be made again."""

    def __reduce__(self) -> tuple[Any, ...]:
        return Derived, (self._names, self._make)


class InTurn[T](Mapping[str, T]):
    """The i-th name has the i-th value. If there are fewer values, they are dealt again."""

    def __init__(self, names: Sequence[str], values: Sequence[T]) -> None:
        self._names, self.dealt = names, values

    def __getitem__(self, name: str) -> T:
        try:
            return self.dealt[self._names.index(name) % len(self.dealt)]
        except ValueError:
            raise KeyError(name) from None

    def __contains__(self, name: object) -> bool:
        return name in self._names

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __len__(self) -> int:
        return len(self._names)

    def values(self) -> ValuesView[T]:
        return _ValuesInTurn(self)

    def items(self) -> ItemsView[str, T]:
        return _ItemsInTurn(self)


class _ValuesInTurn[T](ValuesView[T]):
    _mapping: InTurn[T]

    def __iter__(self) -> Iterator[T]:
        return islice(cycle(self._mapping.dealt), len(self._mapping))


class _ItemsInTurn[T](ItemsView[str, T]):
    _mapping: InTurn[T]

    def __iter__(self) -> Iterator[tuple[str, T]]:
        return zip(self._mapping, self._mapping.values(), strict=True)


class Same[T](InTurn[T]):
    """One value for all names."""

    def __init__(self, names: Sequence[str], value: T) -> None:
        super().__init__(names, (value,))

    def __getitem__(self, name: str) -> T:
        if name not in self._names:
            raise KeyError(name)
        return self.dealt[0]
