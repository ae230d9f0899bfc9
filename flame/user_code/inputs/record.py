"""A run's record of the files and variables that its code has used, and their state now.

`inputs.jsonl` has digests and no contents. Each further process appends to a file of its own, so a
killed run has its record too. The launcher joins them at the end (`recorder`).
"""

import json
import os
import re
import stat
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from fnmatch import fnmatch
from functools import lru_cache
from glob import glob
from pathlib import Path
from time import time_ns
from typing import NamedTuple

from blake3 import blake3

from flame.folders import state_folder
from flame.system.durable_files import write_durably
from flame.system.file_digests import LARGE_BYTES
from flame.system.flame_source import ROOT
from flame.system.machine import DEVICES, SYSTEM_FOLDERS, changed_ns
from flame.system.paths import is_library
from flame.user_code.secrets import LOGIN, PASSWORD_NAME, Secrets, is_named_as_secret

NAME, OF_PROCESSES = "inputs.jsonl", "inputs-*.jsonl"
MISSING, FOLDER, THERE, KEY, UNSTEADY = "missing", "folder", "there", "key", "unsteady"
"""What stands for a digest. `UNSTEADY`: somebody else has changed it during the run."""
CALLED = "called"
"""How a run has used a function that no code names."""
AWAITED = "awaited"
"""Stands for the use of a missing file that a vouched edit names, and may read or write."""
MAY_NAME_FOLDERS, NO_FOLDER = ("TEMP", "TMP", "SCRATCH"), "!"
"""Variables of a job that may be settings too, and what then ends their digests."""
COMPILED_FORMATS = (".safetensors", ".parquet", ".arrow", ".h5", ".hdf5", ".onnx", ".pt", ".pth")
"""Those of files that libraries open unseen, inside a folder that they are given."""
HUGE_BYTES = 1 << 28
TICK_NS = 2 * 10**9
"""A file that has changed so recently might change again, and keep its times."""
_OF_THE_SYSTEM = (
    *SYSTEM_FOLDERS,
    *(os.path.join(sys.prefix, name) for name in ("bin", "Scripts", "lib", "share")),
)
_CACHE_VARIABLES = (
    "XDG_CACHE_HOME",
    "HF_HOME",
    "TORCH_HOME",
    "TORCHINDUCTOR_CACHE_DIR",
    "TRITON_CACHE_DIR",
)
_CACHES = {".cache", ".decoded", "__pycache__", ".git"}


class Input(NamedTuple):
    """how: as in `access_hooks`; or `updated` if the run has read a file and then replaced it.

    name: a path, a pattern, or `$VARIABLE`.
    digest: empty for a file that it writes.
    stamp: size and times, which spare the digest if the file `is_settled`.
    is_data: only the task's data have needed it.
    """

    how: str
    name: str
    digest: str = ""
    stamp: str = ""
    is_settled: bool = False
    is_data: bool = False

    @property
    def key(self) -> str:
        return f"{self.how} {self.name}"

    @property
    def is_variable(self) -> bool:
        return self.name.startswith("$")


class Record(NamedTuple):
    """homes: the folders with which its paths may move. ignored: as in `FLAME_IGNORES`."""

    homes: Mapping[str, str]
    ignored: Sequence[str]
    inputs: Sequence[Input]

    def with_digests(self, digests: Mapping[str, str]) -> "Record":
        """digests: of the changed inputs for which the user has vouched, by `Input.key`."""
        inputs = [
            it._replace(digest=digests[it.key], is_settled=False) if it.key in digests else it
            for it in self.inputs
        ]
        for key in digests.keys() - {it.key for it in inputs}:  # only a vouched edit names it
            how, _, name = key.partition(" ")
            inputs.append(Input(how, name, digests[key]))
        return self._replace(inputs=inputs)

    def write(self, run: Path) -> None:
        head = {"homes": self.homes, "ignored": self.ignored}
        write_durably(run / NAME, lines_of([head, *self.inputs]))


def read_record(run: Path) -> Record | None:
    """Return None if the run has no whole record."""
    try:
        files = run / NAME, *sorted(run.glob(OF_PROCESSES))
        head, *lines = (line for it in files for line in it.read_bytes().split(b"\n")[:-1])
        inputs = [Input(*json.loads(line)) for line in lines]
        record = Record(**json.loads(head), inputs=inputs)
    except OSError, ValueError, TypeError:
        return None
    return None if any(each.how == "unwatched" for each in inputs) else record


def lines_of(rows: Iterable[object]) -> bytes:
    """Unlike orjson, this takes a name that isn't valid UTF-8."""
    return "".join(f"{json.dumps(row)}\n" for row in rows).encode()


def is_ignored(name: str, ignored: Sequence[str]) -> bool:
    """A list may have a variable, a file with or without its folder, a folder, or a pattern."""
    path = name.removeprefix("$").replace(os.sep, "/")
    return any(fnmatch(f"/{path}/", f"*/{each.removeprefix('$').strip('/')}/*") for each in ignored)


def portable(name: str) -> str:
    """Return a relative path as all systems read it, since a run may be copied to another."""
    return name if os.sep == "/" or os.path.isabs(name) else name.replace(os.sep, "/")


def look_at(how: str, name: str) -> Input:
    """Return the present state of a file, a pattern or a variable."""
    if name.startswith("$"):
        return Input(how, name, digest_of_variable(name[1:], _variable(name[1:])))
    name = portable(name)
    if how == "pattern":
        found = sorted(os.path.relpath(each, _fixed_part(name)) for each in matches(name))
        return Input(how, name, _digest_of_text(ascii(found).replace("\\\\", "/")))
    if not (stamp := stamp_of(name)):
        return Input(how, name, FOLDER if os.path.isdir(name) else MISSING)
    if how == "probed":
        return Input(how, name, THERE)
    is_settled = time_ns() - int(stamp.rpartition(" ")[2]) > TICK_NS
    digest = _known_digest(os.path.abspath(name), stamp) if is_settled else _digest_of_file(name)
    return Input(how, name, digest, stamp, is_settled)


def digest_now(before: Input) -> str:
    if before.is_settled and stamp_of(before.name) == before.stamp:
        return before.digest
    return look_at(before.how, before.name).digest


def stamp_of(name: str) -> str:
    """Return size and times of a file; empty if there is none."""
    try:
        now = os.stat(name)
    except OSError, ValueError:
        return ""
    return f"{now.st_size} {now.st_mtime_ns} {changed_ns(now)}" if stat.S_ISREG(now.st_mode) else ""


def size_in(stamp: str) -> int:
    return int(stamp.partition(" ")[0] or 0)


def matches(pattern: str) -> list[str]:
    return glob(pattern, recursive=True)


def _fixed_part(pattern: str) -> str:
    return os.path.dirname(re.split(r"[*?\[]", pattern)[0]) or "."


def _variable(name: str) -> str | None:
    """A name such as `EXP_` is the beginning of those that the code picks from a copy."""
    if name.endswith("_") and name not in os.environ:
        its = [each for each in os.environ.items() if each[0].startswith(name)]
        return ascii(sorted(each for each in its if digest_of_variable(*each) != KEY))
    return os.environ.get(name)


def digest_of_variable(name: str, text: str | None) -> str:
    if text is None:
        return MISSING
    secrets = Secrets()  # which also knows the values of what `FLAME_IGNORES` lists
    is_known = secrets.are_in_setting("", text) or secrets.are_surely_in(text)
    is_known &= not LOGIN.search(text)
    is_password = "PASS" in name and PASSWORD_NAME.search(name)  # `SECRET_SHARES` is a setting
    if is_known or is_named_as_secret(name, text) or is_password:
        return KEY
    is_setting = name in MAY_NAME_FOLDERS and not (os.path.isabs(text) or os.path.isdir(text))
    return _digest_of_text(secrets.masked(text) or "") + NO_FOLDER * is_setting


def _digest_of_text(text: str) -> str:
    return blake3(ascii(text).encode()).hexdigest(12)


@lru_cache(1 << 18)
def _known_digest(path: str, stamp: str) -> str:
    """A large file is read once on a machine."""
    if size_in(stamp) >= LARGE_BYTES:
        with suppress(OSError, RuntimeError):  # the latter if the user has no home
            note = state_folder() / "digests" / _digest_of_text(path + stamp)
            if not note.exists() and (digest := _digest_of_file(path)) != MISSING:
                write_durably(note, digest.encode())
            return note.read_text()
    return _digest_of_file(path)


def _digest_of_file(name: str) -> str:
    hasher = blake3()
    with suppress(OSError), open(name, "rb", buffering=0) as file:
        while block := file.read(1 << 18):
            hasher.update(block)
        return hasher.hexdigest(12)
    return MISSING


def is_users_file(name: str) -> bool:
    """Not one of the system, of a library or of a cache, nor a hidden one of the home folder."""
    folder, file = os.path.split(os.path.abspath(name))
    home = os.path.expanduser("~")
    return _is_users_folder(folder, home, os.getcwd()) and not (file[:1] == "." and folder == home)


def is_shared_with_libraries(name: str) -> bool:
    folder = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
    return any(map(Path(os.path.abspath(name)).is_relative_to, (folder, os.path.abspath(".cache"))))


@lru_cache(1 << 12)
def _is_users_folder(folder: str, home: str, current: str) -> bool:
    path, hidden = Path(folder), os.path.join(home, ".")
    caches = [os.environ.get(name) for name in _CACHE_VARIABLES]
    others = [each for each in (*_OF_THE_SYSTEM, *caches) if each and each not in current]
    if (
        any(map(path.is_relative_to, (*others, str(ROOT))))
        or folder == DEVICES
        or "torchinductor_" in folder
    ):
        return False
    is_hidden = folder.startswith(hidden) and not current.startswith(hidden)
    return not (is_hidden or _CACHES & {*path.parts} - {*Path(current).parts} or is_library(path))
