"""Finds test rows that are also training rows.

A run warns of more than chance explains. It searches 512 rows of a lazy dataset, and one client.
If it finds some there, it compares all rows.
"""

from collections import Counter
from collections.abc import Iterator
from math import sqrt

import numpy as np
from numpy.typing import NDArray

from flame.system.long_loops import track
from flame.tasks.pytorch.data.samples import Source
from flame.tasks.pytorch.nested_tensors import bytes_of, size_of, tensors

COMPARED, COMPARED_BYTES = 512, 32 << 20
"""How much of a lazy dataset is searched."""
AT_ONCE = 1 << 17
"""Words that are widened at a time, so that they stay in the processor's cache."""

Columns = list[NDArray[np.uint8]]
"""The bytes (n, width) of each tensor of the inputs."""


def shared_rows(train: Source, test: Source) -> tuple[int, int]:
    """Return how many rows of `test` have inputs of `train`, and how many were compared."""
    seen, tested = _columns(train), _columns(test)
    if seen is None or tested is None or _widths(seen) != _widths(tested):
        known, asked = {*map(hash, _bytes_of_rows(train))}, [*map(hash, _bytes_of_rows(test))]
        return sum(each in known for each in asked), len(asked)
    # Checksums are far cheaper than hashes, and leave only the rows that may be equal.
    of_seen, of_tested = _checksums(seen), _checksums(tested)
    suspects = np.flatnonzero(_is_among(of_seen, of_tested))
    known = {*map(hash, _joined(seen, suspects))}
    alike = _joined(tested, np.flatnonzero(_is_among(of_tested, of_seen[suspects])))
    return sum(hash(row) in known for row in alike), test.size


def is_by_chance(train: Source, both: int, tested: int) -> bool:
    """Whether `both` of `tested` new rows may well equal training rows, as in a survey.

    The rows of `train` must then meet each other as often. Copies of rows do that too, as after
    oversampling. But where rows meet by chance, the halves of different rows also do.
    """
    counts = Counter(map(hash, _bytes_of_rows(train)))
    rate = sum(count for count in counts.values() if count > 1) / counts.total()
    spread = sqrt(rate * (1 - rate) * (1 / tested + 2 / counts.total()))
    if both / tested > rate + 4 * spread:
        return False
    if len(counts) <= counts.total() / 10:  # so few different rows say nothing by their halves
        return True
    first, second = set[int](), set[int]()
    for row in _bytes_of_rows(train):
        first.add(hash(row[: len(row) // 2]))
        second.add(hash(row[len(row) // 2 :]))
    return max(len(first), len(second)) < 0.9 * len(counts)


def labelled_rows(source: Source) -> Iterator[int]:
    """Yield a hash of the inputs and labels of each row."""
    if source.arrays is None:
        rows = track(range(source.size), f"comparing the rows of `{source.name}`", source.size)
        return (hash(_bytes_of_row(source, row, with_labels=True)) for row in rows)
    columns = _columns(source, with_labels=True)
    return map(hash, _joined(columns, np.arange(source.size))) if columns else iter(())


def _columns(source: Source, *, with_labels: bool = False) -> Columns | None:
    if source.arrays is None:
        return None
    inputs = tensors(source.arrays[: 1 + with_labels])
    return [np.asarray(bytes_of(each)).reshape(source.size, -1) for each in inputs] or None


def _widths(columns: Columns) -> list[int]:
    return [column.shape[1] for column in columns]


def _checksums(columns: Columns) -> NDArray[np.uint64]:
    """Return a weighted sum of the words of each row, modulo 2^64."""
    sums, random = np.zeros(len(columns[0]), np.uint64), np.random.default_rng(0)
    for column in filter(np.size, columns):
        words = column.view(f"u{np.gcd(column.shape[1], 8)}")
        weights = random.integers(2**64, size=words.shape[1], dtype=np.uint64) | np.uint64(1)
        step = max(1, AT_ONCE // words.shape[1])
        for start in range(0, len(words), step):
            sums[start : start + step] += words[start : start + step] @ weights
    return sums


def _is_among(values: NDArray[np.uint64], others: NDArray[np.uint64]) -> NDArray[np.bool_]:
    """Like `np.isin`, but it doesn't sort the values, of which there may be millions."""
    ordered = np.sort(np.append(others, np.uint64(2**64 - 1)))
    return np.asarray(ordered[np.searchsorted(ordered, values)] == values)


def _joined(columns: Columns, rows: NDArray[np.intp]) -> Iterator[bytes]:
    for row in rows.tolist():
        yield b"".join([column[row].data for column in columns])


def _bytes_of_rows(source: Source) -> Iterator[bytes]:
    """Yield the inputs of each row; of a lazy dataset, of the first rows and others."""
    if source.arrays is not None:
        columns = _columns(source)
        yield from _joined(columns, np.arange(source.size)) if columns else ()
        return
    size = size_of(source[np.arange(1)].x)
    count = min(COMPARED, COMPARED_BYTES // size) // 2 if size else 0
    for row in np.union1d(np.arange(min(count, source.size)), source.distinct(count)):
        yield _bytes_of_row(source, int(row))


def _bytes_of_row(source: Source, row: int, *, with_labels: bool = False) -> bytes:
    return b"".join(map(bytes_of, tensors(source[np.array([row])][: 1 + with_labels])))
