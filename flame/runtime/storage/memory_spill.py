"""Moves the memory of clients to disk when it outgrows its share of RAM.

A spilled tensor is a file in the run's `spilled/`, which is deleted with the tensor. A checkpoint
takes the files that it needs to `memory/`, instead of copying their content.

The share of RAM is 256 MiB, or a quarter of the free memory if that is less.
"""

import weakref
from dataclasses import replace
from functools import cached_property
from itertools import count
from math import prod
from pathlib import Path
from shutil import copyfile, rmtree
from tempfile import mkdtemp
from typing import Any, SupportsIndex

import numpy as np

from flame.core.computations import Result, Worked
from flame.core.tensor import ITEM_BYTES, Tensor
from flame.store.replay_outcomes import CorruptFile
from flame.system.cores_and_memory import available_memory
from flame.system.durable_files import replacing_durably
from flame.tensors.result_digests import hashed_like
from flame.vectors import vector

SPILLED, SAVED = "spilled", "memory"
IN_RAM = 256 << 20
"""Bytes of clients' memory that a process holds. The system caches the files while it has room."""
VERSIONS = 2
"""A client keeps what its last answer left, and what it had before, in case of a rejection."""
SMALLEST = 4 << 10
"""A file would save nothing for fewer bytes."""


class SpilledTensor(Tensor):
    """A tensor that is read from its file at each use."""

    def __init__(self, dtype: str, shape: tuple[int, ...], digest: str, path: Path) -> None:
        self.dtype, self.shape, self._digest, self.path = dtype, shape, digest, path
        self.nbytes = prod(shape) * ITEM_BYTES[dtype]
        self.owner: object = None
        """Keeps the folder of the file from being deleted."""

    @property
    def data(self) -> memoryview:  # type: ignore[override]
        values = np.empty(self.nbytes, np.uint8).data
        path = self.path
        try:
            file = path.open("rb")
        except FileNotFoundError:  # a checkpoint has just taken it, in another thread
            file = self.path.open("rb")
        with file:
            if file.readinto(values) != self.nbytes:
                raise CorruptFile(f"`{path}` was cut")
        return values.toreadonly()

    @property
    def view(self) -> Any:
        return vector(self.load())

    def load(self) -> Tensor:
        """Return the tensor in RAM."""
        return hashed_like(self.digest, self)

    def __reduce_ex__(self, protocol: SupportsIndex) -> tuple[Any, ...]:
        return self.load().__reduce_ex__(protocol)

    def save(self, run: Path) -> None:
        """Give the file to the run's checkpoint."""
        path, target = self.path, _saved(run, self.digest)
        if path != target:
            target.parent.mkdir(exist_ok=True)
            with replacing_durably(target) as aside:
                try:
                    aside.hardlink_to(path)
                except OSError:  # not every file system has links
                    copyfile(path, aside)
            self.path = target
            path.unlink()


def _saved(run: Path, digest: str) -> Path:
    return run.resolve() / SAVED / f"{digest}.tensor"


def saved_tensor(run: Path, dtype: str, shape: tuple[int, ...], digest: str) -> SpilledTensor:
    """Return a tensor of a run's checkpoint. Raises OSError or CorruptFile."""
    found = SpilledTensor(dtype, shape, digest, _saved(run, digest))
    if found.load().digest != digest:
        raise CorruptFile(f"`{found.path}` was changed")
    return found


def saved_files(run: Path) -> list[Path]:
    """Return the files of a run's checkpoint. The stem of each is its digest."""
    return [*run.glob(f"{SAVED}/*.tensor")]


def has_spilled(run: Path) -> bool:
    """Whether some memory of clients is on disk."""
    return any(run.glob(f"{SPILLED}/flame-*/*")) or any(run.glob(f"{SAVED}/*.tensor"))


def ram_for_memory() -> int:
    """Return the bytes of clients' memory beyond which it goes to disk."""
    return min(IN_RAM, available_memory() // 4)


class Spill:
    """Decides for one process. run: whose disk is used; None for that of temporary files."""

    def __init__(self, run: Path | None = None) -> None:
        self._parent = run and run.resolve() / SPILLED
        self._seen: set[str] = set()
        self._held, self._numbers = 0, count()

    def result(self, node: str, result: Result) -> Result:
        """Return a result with what its client keeps in the right place."""
        if isinstance(result, Worked) and result.kept:
            kept = self.memory(node, result.kept)
            return result if kept is result.kept else replace(result, kept=kept)
        return result

    def memory(self, node: str, kept: dict[str, Tensor]) -> dict[str, Tensor]:
        """Return the same tensors, on disk if need be. Raises OSError if the disk fails."""
        if node not in self._seen:
            self._seen.add(node)
            self._held += VERSIONS * sum(each.nbytes for each in kept.values())
        if self._held <= self._room:
            return kept
        return {name: self._write(each) for name, each in kept.items()}

    @cached_property
    def _room(self) -> int:
        return ram_for_memory()

    @cached_property
    def _folder(self) -> Path:
        if self._parent:
            self._parent.mkdir(exist_ok=True)
        folder = Path(mkdtemp(prefix="flame-", dir=self._parent))
        weakref.finalize(self, rmtree, folder, ignore_errors=True)
        return folder

    def _write(self, value: Tensor) -> Tensor:
        if value.nbytes < SMALLEST:
            return value
        path = self._folder / str(next(self._numbers))
        path.write_bytes(value.data)
        spilled = SpilledTensor(value.dtype, value.shape, value.digest, path)
        spilled.owner = self
        weakref.finalize(spilled, path.unlink, missing_ok=True)
        return spilled
