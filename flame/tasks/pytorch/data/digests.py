"""Hashes every row of datasets that are read a batch at a time, once for a command."""

from collections.abc import Callable, Hashable, Iterable, Sequence
from contextlib import suppress
from hashlib import blake2b
from typing import NamedTuple

import numpy as np
from torch import Tensor
from xxhash import xxh3_128_digest

from flame.errors import ConfigError
from flame.system.call_cache import memoized
from flame.tasks.generators import seeded
from flame.tasks.pytorch.data.samples import Source
from flame.tasks.pytorch.nested_tensors import block_head, bytes_of, digest, tensors
from flame.tasks.pytorch.user_calls import UserTask
from flame.tasks.task import Rows, Setting, cut_rows
from flame.tensors.result_digests import RESULT_MARK
from flame.user_code.module_search import short_digest


class DatasetRows(NamedTuple):
    """The number of a dataset, and some of its rows; None for all."""

    dataset: int
    rows: Rows | None = None

    @property
    def key(self) -> tuple[int, str]:
        return self.dataset, "" if self.rows is None else short_digest(self.rows.tobytes())


class WholeDigests:
    """source: opens a dataset by its number."""

    def __init__(self, task: UserTask, setting: Setting, source: Callable[[int], Source]) -> None:
        self._task, self._source = task, source
        # These decide the size of the batches, and with it how samples are padded.
        self._singly = setting.train_batch == 1, (setting.eval_batch or setting.train_batch) == 1
        self._known = memoized((WholeDigests, repr(task.task), self._singly), dict[Hashable, str])

    def of(self, parts: Sequence[DatasetRows]) -> str:
        """Return a digest, with a suffix for which rows it has. Empty if they never repeat."""
        if (version := getattr(self._task.task, "data_version", None)) is not None:
            return f"{short_digest(ascii(version).encode())}-version"
        for part in parts:
            if part.key not in self._known:
                self._known[part.key] = self._read(part)
        keys = [part.key for part in parts]
        digests = [self._known[key] for key in keys]
        form = short_digest(ascii((keys, self._singly)).encode())
        return f"{short_digest(' '.join(digests).encode())}-{form}" if all(digests) else ""

    def _read(self, part: DatasetRows) -> str:
        with suppress(ConfigError), self._task.blame("reading its data"):
            source = self._source(part.dataset)
            if source.arrays is not None:
                return digest(tensors(source.arrays))
            rows = np.arange(source.size) if part.rows is None else part.rows
            first = rows[: source.scanned]
            if self._of_rows(source, first) != self._of_rows(source, first):
                return ""  # a transform has a generator of its own
            return self._of_rows(source, rows)
        return "unreadable"  # a run that needs it says why

    def _of_rows(self, source: Source, rows: Rows) -> str:
        batches = (source[batch][:2] for batch in cut_rows(rows, source.scanned))
        with seeded(self._task.seed):
            return digest(block for batch in batches for block in tensors(batch))


# ---- Digests of data. BLAKE2b would take seconds for a large dataset, and XXH3 reads it at the
# speed of the memory.
#
# Releases up to 0.14 gave all data to BLAKE2b. That *former* digest is still that of small data. Of
# large data it is computed only to compare them with a run of those releases.


SMALL_BYTES = 16 << 20
"""A block that ends beyond so many bytes enters a digest by its XXH3."""


def hash_data(blocks: Iterable[Tensor], *, is_former: bool = False) -> tuple[str, blake2b]:
    """Return the mark that begins the digest, empty for a former one, and the hash so far."""
    hasher, nbytes, is_large = blake2b(digest_size=16), 0, False
    for block in blocks:
        values = bytes_of(block)
        nbytes += values.nbytes
        is_large = nbytes > SMALL_BYTES and not is_former
        hasher.update(block_head(str(block.dtype).removeprefix("torch."), tuple(block.shape)))
        hasher.update(xxh3_128_digest(values) if is_large else values)
    return RESULT_MARK if is_large else "", hasher


def digest_of_data(blocks: Iterable[Tensor], *, is_former: bool = False) -> str:
    mark, hasher = hash_data(blocks, is_former=is_former)
    return mark + hasher.hexdigest()
