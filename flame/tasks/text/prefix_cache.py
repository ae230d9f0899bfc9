"""The prefix cache: activations below the first trainable parameter, computed once and kept on
disk.

These layers are frozen, so their activations depend only on weights, texts, cut, tokens and batch.

- Each batch is one array file, named by the digest of its rows. Its folder is named by the digest
  of everything else that can change a bit: weights, data, cut, number of tokens, version of torch,
  vector instructions of the processor, and flame's code.
- A file is written whole or not at all, and mapped read-only. So processes share it without a lock.
- The bits of a row depend on the shape of its batch. So a batch is always computed as a whole.
- Methods that shuffle never use the same batch twice. For them the rows of a client are computed in
  fixed blocks, and a batch is put together from these (`of`).

Without the cache the same is computed, with the same bits, and isn't kept.
"""

import json
import platform
import shutil
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from flame.data.corpora.corpus import save
from flame.system.flame_source import cache_mark
from flame.tasks.task import Rows, cut_rows

Compute = Callable[[Rows], NDArray[Any]]
BLOCK = 32
"""Rows that are computed together where batches are shuffled."""
SPARE_BYTES = 1 << 30
"""Disk space that warming leaves free."""
SMALL_BYTES, HELD_BYTES = 1 << 17, 1 << 26
"""A small batch takes longer to open than to use, so such batches stay in memory up to a total."""


class PrefixCache:
    """Batches of activations by their rows.

    hits, misses: batches read, and computed, since construction.
    note: why the cache is off; None while it is on.
    """

    def __init__(
        self,
        parent: Path,
        key: Mapping[str, str],
        compute: Compute,
        note: str | None = None,
        clients: Iterable[Rows] | None = None,
    ) -> None:
        """parent: folder under which the cache keeps its own.
        key: everything but the rows that can change a bit of `compute(rows)`.
        clients: the rows of each, where batches are shuffled; None where the same ones come again.
        """
        text = json.dumps({**key, "code": cache_mark("frozen layers")}, sort_keys=True)
        self.folder = parent / blake2b(text.encode(), digest_size=10).hexdigest()
        self.hits, self.misses, self.note = 0, 0, note
        self._compute, self._text = compute, text
        self._held: dict[bytes, NDArray[Any]] = {}
        self._held_bytes = 0
        blocks = [block for rows in clients or () for block in cut_rows(rows, BLOCK)]
        self._blocks = {
            int(row): (block, place) for block in blocks for place, row in enumerate(block)
        }

    def of(self, rows: Rows) -> NDArray[Any]:
        """The activations of a batch; where batches are shuffled, from the blocks of its rows."""
        if not self._blocks:
            return self.get(rows)
        held: dict[int, NDArray[Any]] = {}
        places = [self._blocks[int(row)] for row in rows]
        for block, _ in places:
            if int(block[0]) not in held:
                held[int(block[0])] = self.get(block)
        return np.stack([held[int(block[0])][place] for block, place in places])

    def get(self, rows: Rows) -> NDArray[Any]:
        """The activations of the batch `rows`, read from disk or computed and kept."""
        if self.note is None:
            with suppress(
                OSError, ValueError, EOFError
            ):  # missing, unreadable or torn: it is computed again
                found = self._read(rows)
                self.hits += 1
                return found
        self.misses += 1
        values = self._compute(rows)
        if self.note is None:
            self._keep(self._path(rows), values)
        return values

    def missing(self, batches: Sequence[Rows]) -> list[Rows]:
        """The batches that aren't on disk yet, each once."""
        if self.note is not None:
            return []
        by_path = {self._path(rows): rows for rows in batches}
        return [rows for path, rows in by_path.items() if not path.exists()]

    def make_room(self, nbytes: int) -> None:
        """Switch the cache off, with a note, if the disk has no room for `nbytes` more."""
        nearest = next(folder for folder in (self.folder, *self.folder.parents) if folder.exists())
        free = shutil.disk_usage(nearest).free
        if nbytes + SPARE_BYTES > free:
            self.note = (
                f"prefix cache off: it needs {nbytes >> 20} MiB under `{self.folder.parent}`,"
                f" {free >> 20} MiB are free"
            )

    def _read(self, rows: Rows) -> NDArray[Any]:
        key = np.asarray(rows, np.int64).tobytes()
        if key in self._held:
            return self._held[key]
        found: NDArray[Any] = np.load(self._path(rows), mmap_mode="r")
        if found.nbytes <= min(SMALL_BYTES, HELD_BYTES - self._held_bytes):
            found = self._held[key] = np.array(found)
            found.flags.writeable = False
            self._held_bytes += found.nbytes
        return found

    def _keep(self, path: Path, values: NDArray[Any]) -> None:
        try:
            if not self.folder.exists():
                self.folder.mkdir(parents=True, exist_ok=True)
                (self.folder / "key.json").write_text(self._text)
            save(path, values)
        except OSError as error:
            self.note = f"prefix cache off: `{self.folder}` can't be written: {error}"

    def _path(self, rows: Rows) -> Path:
        name = blake2b(np.ascontiguousarray(rows, np.int64).data, digest_size=12).hexdigest()
        return self.folder / f"{name}.npy"


def machine_key(device: str = "cpu") -> dict[str, str]:
    """What can change a bit beside data and model: the version of torch, and the processor or GPU,
    for which torch chooses its kernels.
    """
    import torch

    if device.startswith("cuda"):
        return {"torch": torch.__version__, "gpu": torch.cuda.get_device_name(device)}
    return {
        "torch": torch.__version__,
        device: f"{platform.machine()} {torch.backends.cpu.get_cpu_capability()}",
    }
