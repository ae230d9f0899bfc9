"""Gives the user's files their contents back, after flame has called the code without a run.

Just before the code changes a file, a copy goes to flame's state folder. That needs no links, and
holds for absolute paths too. At the first line at which the code has closed the file, its stamp is
noted. Any other stamp shows somebody else's work, which is never undone (`file_restoration`).
"""

import os
import shutil
import socket
import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from tempfile import mkdtemp
from time import monotonic
from types import CodeType
from typing import NamedTuple
from uuid import uuid4

import psutil

from flame.errors import ConfigError
from flame.folders import state_folder
from flame.system.warning import inform
from flame.user_code.file_restoration import (
    After,
    Before,
    FileHistory,
    held_by,
    note,
    restore,
    stamp_of,
)
from flame.user_code.inputs import record as inputs
from flame.user_code.inputs.access_hooks import WRITING, Use, at_next_lines, watched_by
from flame.user_code.inputs.recorder import outputs_among

LAST_WRITE_NS = 2 * 10**9
"""A change so long after the last sign of a killed process is somebody else's."""
BRIEF_S = 0.1
"""A file that the code has open for longer may get another program's writes too."""
_OF_DATA = ("data", "rows")


class _Write(NamedTuple):
    """since: None during a call that replaces the file, and so any other write in that time."""

    thread: int
    callers: list[CodeType]
    since: float | None


class SavedFiles:
    """only_replaced: as in `keeping_files`. has_undone: whether a file had to be restored."""

    def __init__(self, *, only_replaced: bool, may_refuse: bool) -> None:
        self._only_replaced, self._may_refuse = only_replaced, may_refuse
        self._folder: Path | None = None
        self._files = defaultdict[str, FileHistory](FileHistory)
        self._writes: dict[str, _Write] = {}
        self._staying: set[str] = set()
        self._busy_before = {*threading.enumerate()} - {threading.current_thread()}
        self.is_wanted = self.has_undone = False

    def __call__(self, use: Use) -> None:
        if use.how not in (*WRITING, "named") or use.name[0] == "$":
            return
        path, is_data = os.path.abspath(use.name), use.purpose in _OF_DATA
        may_stay = self._only_replaced and (is_data or use.how not in ("written", "removed"))
        if (
            may_stay and path not in self._files
        ) or threading.current_thread() in self._busy_before:
            return
        if self._folder is not None:
            os.utime(self._folder)
        if inputs.is_users_file(path):
            self._protect(path, use)
        if self._writes:
            at_next_lines(use.callers, self._end_writes)

    def _protect(self, path: str, use: Use) -> None:
        if os.path.islink(path):
            if use.how != "removed" and os.path.exists(path):
                self._protect(os.path.realpath(path), use)
        elif os.path.isdir(path):
            for name in os.listdir(path) if use.how == "removed" else ():
                self._protect(os.path.join(path, name), use)
            if path not in self._files:
                return
        known = self._files.get(path)
        if known is None or known.needs_note(stamp_of(path), is_appended=use.how == "appended"):
            if (before := self._before(path, use)) is None:
                return
            self._note(before)
        if (earlier := self._writes.get(path)) is None:
            self._note(After(path, None, is_open=True))
        since = (earlier and earlier.since) or (None if use.how == "written" else monotonic())
        self._writes[path] = _Write(threading.get_ident(), use.callers, since)

    def _before(self, path: str, use: Use) -> Before | None:
        """Return None for a file that stays as the code leaves it."""
        if (stamp := stamp_of(path)) is None and (self._only_replaced or use.purpose in _OF_DATA):
            self._staying.add(path)  # a download needn't be made again
        if path in self._staying:
            return None
        if stamp is None:
            return Before(path, None)
        if os.path.islink(path):
            return Before(path, stamp, link=os.readlink(path))
        if not os.path.isfile(path) or (use.how == "named" and _is_only_read(path, use)):
            return None
        if (run := _run_that_writes(path)) is not None:  # which a restored file would set back
            if self._may_refuse:
                what = f"your code would change `{path}`, which the run `{run.name}` is writing"
                raise ConfigError(what, "wait until that run has ended")
            return None
        if use.how == "appended":
            return Before(path, stamp)
        name = f"{uuid4().hex[:12]}-{os.path.basename(path)[-80:]}"
        shutil.copy(path, self._made_folder() / name)
        return Before(path, stamp, name)

    def _end_writes(self, code: CodeType) -> None:
        """A function goes on, so the calls that it has made have returned."""
        writes = [*self._writes.items()]
        own = [(path, it) for path, it in writes if it.thread == threading.get_ident()]
        past = [(path, it, stamp_of(path)) for path, it in own if code in it.callers]
        now, held = monotonic(), held_by([psutil.Process()] if past else [])
        for path, write, stamp in past:
            if os.path.realpath(path) in held:
                self._writes[path] = write._replace(since=write.since or monotonic())
            elif self._writes.pop(path, None):
                self._note(After(path, stamp, was_long=now - (write.since or now) > BRIEF_S))

    def _note(self, row: Before | After) -> None:
        self._files[row.path].add(row)
        note(self._made_folder(), row)

    def _made_folder(self) -> Path:
        if self._folder is None:
            self._folder = Path(mkdtemp(prefix=f"{_process()}-", dir=_own_folder("saved")))
        return self._folder

    def close(self) -> None:
        self._writes.clear()
        if self._folder is not None and self.is_wanted:
            shutil.rmtree(self._folder, ignore_errors=True)
        elif self._folder is not None:
            restored = restore(self._folder)
            self.has_undone = bool(restored)
            for outer in _nested:  # which would take this for another program's work
                for path in filter(outer._files.__contains__, restored):
                    outer._note(After(path, stamp_of(path), is_open=path in outer._writes))


_nested: list[SavedFiles] = []


@contextmanager
def keeping_files(
    has_code: bool = True, *, only_replaced: bool = False, may_refuse: bool = False
) -> Iterator[SavedFiles]:
    """Undo what the user's code does to files inside, unless the result `is_wanted` by then.

    has_code: whether any of the user's code may be called.
    only_replaced: a run may follow, so new files, appended lines and caches of data stay.
    may_refuse: raise ConfigError where the code would write a file of a run that is going on.
    """
    saved = SavedFiles(only_replaced=only_replaced, may_refuse=may_refuse)
    if not has_code:
        yield saved
        return
    _restore_after_kills()
    _nested.append(saved)
    try:
        with watched_by(saved):
            yield saved
    finally:
        _nested.remove(saved)
        saved.close()


@contextmanager
def going_on(run: Path) -> Iterator[None]:
    """Let other processes know where the record of a run is, which names the files it writes."""
    mark = _own_folder("going") / _process()
    with suppress(OSError):
        mark.write_bytes(os.fsencode(run.absolute()))
    try:
        yield
    finally:
        with suppress(OSError):
            mark.unlink()


def _is_only_read(path: str, use: Use) -> bool:
    """Of a file that a library is given. Text is written through Python, which is seen."""
    if use.purpose != "code" or os.path.getsize(path) > inputs.HUGE_BYTES:
        return True
    if use.value == "open":
        return False
    with suppress(OSError), open(path, "rb") as file:
        return b"\0" not in file.read(4096)
    return True


def _run_that_writes(path: str) -> Path | None:
    for mark in _own_folder("going").iterdir():
        with suppress(OSError):  # it has just ended
            if _has_ended(mark.name):
                mark.unlink()
            elif mark.name == _process():
                continue
            elif record := inputs.read_record(run := Path(os.fsdecode(mark.read_bytes()))):
                home = record.homes[""]
                written = [it._replace(name=os.path.join(home, it.name)) for it in record.inputs]
                if path in outputs_among(written).paths:
                    return run
    return None


def _process() -> str:
    return f"{os.getpid()}-{socket.gethostname()}"


def _has_ended(name: str) -> bool:
    pid, _, rest = name.partition("-")
    is_here = f"{rest}-".startswith(f"{socket.gethostname()}-")
    return is_here and pid.isdigit() and not psutil.pid_exists(int(pid))


def _own_folder(name: str) -> Path:
    with suppress(OSError, RuntimeError):  # the latter if the user has no home
        (folder := state_folder() / name).mkdir(0o700, parents=True, exist_ok=True)
        if os.access(folder, os.W_OK):
            return folder
    return _temporary_folder(name)


@cache
def _temporary_folder(name: str) -> Path:
    return Path(mkdtemp(prefix=f"flame-{name}-"))


def _restore_after_kills() -> None:
    for folder in _own_folder("saved").iterdir():
        if _has_ended(folder.name):
            with suppress(OSError):  # another process was first
                until = folder.stat().st_mtime_ns + LAST_WRITE_NS
                mine = folder.rename(folder.with_name(f"{_process()}-{folder.name}"))
                for path in restore(mine, until):
                    inform(f"`{path}` is restored: flame was killed while it tried your code")
