"""Checkpoints: the state of a run between two steps, and how long its files were at that time.

A checkpoint contains the state machines, what they wait for, and the running computations as tasks,
which are computed again. To resume, the files are truncated to their length at the checkpoint, so
the run continues as if it hadn't been interrupted.

    signature | FORMAT | where the digests start | pickle | digests of its classes, JSON

Reading a pickle can run any code, so it is signed with a key of the user who wrote it
(`runtime.storage.file_authentication`). Any version of flame loads it that has the same format and
the same classes (`first_changed`).

A checkpoint is written only when the files that it relies on are on the disk. The tests imitate a
loss of power by emptying files; no power was cut.
"""

import pickle
import re
import struct
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache, partial, reduce
from hashlib import blake2b
from importlib import import_module
from pathlib import Path
from shutil import rmtree
from time import perf_counter
from types import CodeType, FunctionType
from typing import Any, BinaryIO, Self

import orjson
from pydantic import BaseModel

from flame.config.world import World
from flame.roles.server import CLOSING
from flame.runtime.storage.file_authentication import SIGNATURE_BYTES, is_signed, sign
from flame.runtime.storage.memory_spill import (
    SAVED,
    SPILLED,
    SpilledTensor,
    has_spilled,
    saved_files,
    saved_tensor,
)
from flame.runtime.storage.run_files import FilePositions, RunFiles
from flame.runtime.storage.tensor_store import has_all_tensors
from flame.system.annotations import annotations_of
from flame.system.durable_files import replacing_durably
from flame.system.flame_source import code_digest

NAME = "checkpoint"
FORMAT = b"FLC3"
"""Raise the number if the state changes its meaning although none of its classes changes."""
_HEAD = struct.Struct("<4sQ")

EVERY = {"sim": 25, "real": 1}
"""Default number of commits between two checkpoints."""
EVERY_S = 5.0
"""By default, a simulation also writes one at the first commit after so many seconds."""
SHARE = 1 / 40
"""By default, a simulation skips one that would raise their share of its time above this."""


# ---- Digests of the classes in a pickle, which tell whether it still means what it meant.
#
# Pickle restores attributes without asking the class. If the class has gained an attribute, or uses
# one differently, the object loads without an error and is wrong. Digests are made from the code in
# memory, because the files may be replaced while a run goes on. Comments, docstrings and line
# numbers don't count.


LIBRARIES = sys.stdlib_module_names | {"numpy", "pydantic", "torch"}
"""These read their own older pickles."""


def first_changed(definitions: Mapping[str, str]) -> str | None:
    """Return the name of a class or function that has changed or is gone; None if none has."""
    for where, digest in definitions.items():
        module, _, name = where.partition(":")
        try:
            found = reduce(getattr, name.split("."), import_module(module))
        except ImportError, AttributeError:
            return name
        if _digest(found) != digest:
            return name
    return None


def _is_library(value: Any) -> bool:
    return str(value.__module__).partition(".")[0] in LIBRARIES


@cache
def _digest(value: Any) -> str:
    parts = _of_class(value) if isinstance(value, type) else _of_member(value)
    return blake2b(re.sub(r" at 0x\w+", "", repr([*parts])).encode(), digest_size=8).hexdigest()


def _of_class(kind: type) -> Iterator[Any]:
    if issubclass(kind, BaseModel):  # settings are immutable, and their meaning is public
        yield sorted(kind.model_fields), sorted(kind.__private_attributes__)
        return
    for base in kind.__mro__:
        if not _is_library(base):
            yield annotations_of(base), vars(base).get("__slots__")
            for name, member in sorted(vars(base).items()):
                yield from ((name, part) for part in _of_member(member))


def _of_member(member: Any) -> Iterator[Any]:
    """Yield the code of a function, also if it is a property or has a decorator."""
    if isinstance(member, FunctionType):
        yield _of_constant(_as_written(member.__code__), member.__doc__)
    for name in ("fget", "fset", "func", "__wrapped__"):
        if isinstance(inner := getattr(member, name, None), FunctionType):
            yield from _of_member(inner)


def _as_written(code: CodeType) -> CodeType:
    """pytest rewrites the asserts of its own process, but not those of a run's other processes."""
    if "@pytest_ar" not in code.co_names:
        return code
    file = code.co_filename
    waiting = [compile(Path(file).read_bytes(), file, "exec", dont_inherit=True)]
    while waiting:
        found = waiting.pop()
        if (found.co_qualname, found.co_firstlineno) == (code.co_qualname, code.co_firstlineno):
            return found
        waiting += [inner for inner in found.co_consts if isinstance(inner, CodeType)]
    return code


def _of_constant(value: Any, docstring: str | None = None) -> Any:
    if isinstance(value, CodeType):
        constants = [_of_constant(each) for each in value.co_consts if each != docstring]
        return value.co_code, value.co_names, constants
    return sorted(map(repr, value)) if isinstance(value, frozenset) else value


class NoCheckpoint(Exception):
    """The run has no checkpoint that can be loaded. str() says why."""


class UnsignedCheckpoint(NoCheckpoint):
    """A checkpoint lacks the signature of this user's key."""


@dataclass(slots=True)
class Checkpoint:
    """The content of the file.

    code: digest of the code that wrote it.
    place: length of the run's files.
    state: `sim.State` or `ServerSnapshot`.
    """

    code: str
    place: FilePositions
    state: Any

    @classmethod
    def read(cls, run: Path, tensors_in: Path | None = None) -> Self:
        """Read the last checkpoint of a run.

        tensors_in: another run, which has copies of the files that the checkpoint names.

        Raises NoCheckpoint if there is none, if another user wrote it, or if its format differs.
        """
        try:
            file = (run / NAME).open("rb")
        except FileNotFoundError:
            raise NoCheckpoint("it ended before its first checkpoint") from None
        except PermissionError:
            raise NoCheckpoint("its checkpoint can only be read by another user") from None
        with file:
            if not is_signed(file):
                raise UnsignedCheckpoint(
                    "its checkpoint was changed, or written by another user or with another home,"
                    " or by an earlier release"
                )
            _check_format(file)
            try:
                return cls(*_Unpickler(file, tensors_in or run).load())
            except Exception as error:  # objects of libraries may raise anything
                raise NoCheckpoint(f"its checkpoint can't be loaded: {error}") from None

    def write(self, run: Path) -> None:
        """Replace the last checkpoint."""
        with replacing_durably(run / NAME) as aside, aside.open("w+b") as file:
            file.write(bytes(SIGNATURE_BYTES + _HEAD.size))
            pickler = _Pickler(file, run)
            pickler.dump((self.code, self.place, self.state))
            for driver in _classes_beside(type(self.state)):
                pickler.record(driver)
            head = _HEAD.pack(FORMAT, file.tell())
            file.write(orjson.dumps(pickler.definitions))
            file.seek(SIGNATURE_BYTES)
            file.write(head)
            sign(file)
        for path in saved_files(run):
            if path.stem not in pickler.saved:
                path.unlink()


class _Pickler(pickle.Pickler):
    """Collects the digest of each class and function that the pickle names, and only names the
    tensors that are on disk already.
    """

    def __init__(self, file: BinaryIO, run: Path) -> None:
        super().__init__(file, pickle.HIGHEST_PROTOCOL)
        self._run, self.saved = run, set[str]()
        self.definitions: dict[str, str] = {}

    def reducer_override(self, value: Any) -> Any:
        """Called for each object that isn't a number, a string or a plain container."""
        if type(value) is SpilledTensor:
            value.save(self._run)
            self.saved.add(value.digest)
            return saved_tensor, (value.dtype, value.shape, value.digest)
        if isinstance(value, (type, FunctionType)):
            self.record(value)
        return NotImplemented

    def record(self, value: type | FunctionType) -> None:
        """Add a class or function that gives the pickled data their meaning."""
        if not _is_library(value):
            self.definitions[f"{value.__module__}:{value.__qualname__}"] = _digest(value)


class _Unpickler(pickle.Unpickler):
    """Finds these tensors where the run is now."""

    def __init__(self, file: BinaryIO, run: Path) -> None:
        super().__init__(file)
        self._run = run

    def find_class(self, module: str, name: str) -> Any:
        found = super().find_class(module, name)
        return partial(found, self._run) if found is saved_tensor else found


def free_disk(run: Path, *, may_resume: bool) -> None:
    """Delete the spilled memory that a run which isn't going doesn't need."""
    rmtree(run / SPILLED, ignore_errors=True)
    if not may_resume and saved_files(run):
        (run / NAME).unlink(missing_ok=True)
        rmtree(run / SAVED)


def _classes_beside(state: type) -> list[type]:
    """Return the classes of a driver's module. It isn't pickled, but it interprets the state."""
    found = vars(sys.modules[state.__module__]).values()
    return [each for each in found if type(each) is type and each.__module__ == state.__module__]


def _check_format(file: BinaryIO) -> None:
    """Raise NoCheckpoint unless this code can load the pickle. Moves to the pickle's start."""
    version, end = _HEAD.unpack(file.read(_HEAD.size).ljust(_HEAD.size))
    if version != FORMAT:
        raise NoCheckpoint("its checkpoint has the format of another version of flame")
    file.seek(end)
    if (changed := first_changed(orjson.loads(file.read()))) is not None:
        raise NoCheckpoint(f"its checkpoint has another version of `{changed}`")
    file.seek(SIGNATURE_BYTES + _HEAD.size)


class Checkpoints:
    """Writes a checkpoint when a run begins, after some commits, and when it is stopped.

    Unless its world gives that number of commits, a simulation also follows `EVERY_S` and `SHARE`.
    A state grows with the clients that have worked, so a fixed number would make a run quadratic.

    commits: the run's limit. An extension goes on from the checkpoint before the last round, unless
        it finds all results in the run's files.
    is_stopping: tells whether the next step ends the run, as was asked.
    """

    def __init__(
        self,
        run: Path,
        run_files: RunFiles,
        world: World,
        commits: int | None = None,
        is_stopping: Callable[[], bool] = lambda: False,
    ) -> None:
        self._run, self._run_files, self._is_stopping = run, run_files, is_stopping
        self._every = EVERY[world.kind] if world.checkpoint is None else world.checkpoint
        self._has_clients = world.kind == "sim"
        self._is_timed = world.kind == "sim" and world.checkpoint is None
        self._begun = self._written = self._not_before = perf_counter()
        self._spent_s, self._seen = 0.0, -1
        self._last: int | None = None
        self._before_the_end = commits - 1 if commits else None

    def keep(self, version: int, state: Callable[[], Any]) -> bool:
        """Write a checkpoint if one is due for this model version. Returns whether it was."""
        if not self._every:
            return False
        is_due = self._is_stopping() or (version != self._seen and self._is_due(version))
        self._seen = version
        if version == self._before_the_end:
            self._before_the_end = None
            is_due = is_due or self._helps_an_extension()
        if not is_due:
            return False
        snapshot = state()
        if snapshot.server.phase == CLOSING:  # it has dropped the work that was under way
            return False
        self._last, begun = version, perf_counter()
        snapshot.server.model.downloads.drop_old_weights()  # as its next step would
        Checkpoint(code_digest(), self._run_files.place(), snapshot).write(self._run)
        self._written = perf_counter()
        took_s = self._written - begun
        self._spent_s += took_s
        # The share must also have room for the next one, and for the one before the end.
        self._not_before = self._begun + (self._spent_s + 2 * took_s) / SHARE
        return True

    def _is_due(self, version: int) -> bool:
        if self._last is None:
            return True
        has_enough, now = version - self._last >= self._every, perf_counter()
        if not self._is_timed:
            return has_enough
        return now >= self._not_before and (has_enough or now >= self._written + EVERY_S)

    def _helps_an_extension(self) -> bool:
        """One with spilled memory would be deleted when the run ends (`free_disk`)."""
        is_kept = not (self._has_clients and has_spilled(self._run))
        return is_kept and not has_all_tensors(self._run)
