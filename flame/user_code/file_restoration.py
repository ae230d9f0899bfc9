"""Undoes the changes that `file_backups` has noted, also those of a process that was killed.

    a file that is                       is
    as the code has left it              restored
    changed since, or open elsewhere     left; the copy from before the code's change is kept
    of unknown origin, since the code    restored; what it had until then is kept
    had it open for long

The notes are on the disk, where the workers of a `DataLoader` add to them too.
"""

import os
import pickle
import shutil
import stat
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple
from uuid import uuid4

import psutil

from flame.system.warning import inform, warn_user

NOTES = "notes"
Stamp = tuple[int, int] | None
"""The size and the time of the last change; None for a missing file."""


class Before(NamedTuple):
    """copy: its name in the folder. link: its target. With neither, it is new or appended to."""

    path: str
    stamp: Stamp
    copy: str = ""
    link: str = ""


class After(NamedTuple):
    """is_open: the code may still write it. was_long: it had it open for more than a moment."""

    path: str
    stamp: Stamp
    is_open: bool = False
    was_long: bool = False


@dataclass
class FileHistory:
    """Of one file. befores: since another program last wrote it. stuck: those from before that."""

    befores: list[Before] = field(default_factory=list)
    stuck: list[Before] = field(default_factory=list)
    last: After = field(default_factory=lambda: After("", None, is_open=True))
    was_long: bool = False

    def add(self, row: Before | After) -> None:
        if isinstance(row, After):
            self.last, self.was_long = row, self.was_long or row.was_long
            return
        if self.is_of_others(row.stamp):
            self.give_up()
        self.befores.append(row)

    def is_of_others(self, stamp: Stamp) -> bool:
        return not self.last.is_open and stamp != self.last.stamp

    def give_up(self) -> None:
        """A file that the code has only read has nothing to undo."""
        if self.last.is_open or any(each.stamp != self.last.stamp for each in self.befores):
            self.stuck += self.befores
        self.befores, self.was_long = [], False

    def needs_note(self, stamp: Stamp, *, is_appended: bool) -> bool:
        """A file of which only the size is known needs a copy before it is replaced."""
        is_whole = any(each.copy or each.link or not each.stamp for each in self.befores)
        return self.is_of_others(stamp) or not (is_whole or is_appended)


def stamp_of(path: str) -> Stamp:
    """A folder's own time changes with its files."""
    with suppress(OSError, ValueError):
        now = os.lstat(path)
        return (0, 0) if stat.S_ISDIR(now.st_mode) else (now.st_size, now.st_mtime_ns)
    return None


def held_by(processes: Iterable[psutil.Process]) -> set[str]:
    """Return the files that they have open for writing. Only Linux tells the mode."""
    held = set[str]()
    for process in processes:
        with suppress(psutil.Error, OSError):
            held.update(it.path for it in process.open_files() if getattr(it, "mode", "w") != "r")
    return held


def note(folder: Path, row: Before | After) -> None:
    with open(folder / NOTES, "ab") as notes:
        notes.write(pickle.dumps(row))


def restore(folder: Path, until: int | None = None) -> list[str]:
    """Return the files that were restored. until: the last time at which the code may have run."""
    files = defaultdict[str, FileHistory](FileHistory)
    with suppress(OSError, EOFError, pickle.UnpicklingError), open(folder / NOTES, "rb") as notes:
        while row := pickle.load(notes):
            files[row.path].add(row)
    changed = [path for path, its in files.items() if not _is_as(its.befores[0])]
    others = (each for each in psutil.process_iter() if each.pid != os.getpid())
    held = held_by(others if changed else [])
    restored, unsure, why = list[str](), list[str](), dict[str, str]()
    for path in sorted(changed, key=len, reverse=True):  # a folder is removed after its files
        its, now = files[path], stamp_of(path)
        is_late = its.last.is_open and until and now and now[1] > until
        if is_late or its.is_of_others(now) or os.path.realpath(path) in held:
            its.give_up()
            continue
        try:
            if its.befores[0].stamp is None and _must_stay(path):
                continue
            if (its.last.is_open or its.was_long) and os.path.isfile(path):
                shutil.copy(path, folder / f"undone-{uuid4().hex[:6]}-{Path(path).name[-80:]}")
                unsure.append(path)
            for before in reversed(its.befores):
                _undo(before, folder)
            restored.append(path)
        except OSError as error:
            why[path] = str(error.strerror)
            its.stuck += its.befores
    _report(folder, {path: its.stuck for path, its in files.items() if its.stuck}, why, unsure)
    return restored


def _is_as(before: Before) -> bool:
    if before.link and os.path.islink(before.path):
        return os.readlink(before.path) == before.link
    return stamp_of(before.path) == before.stamp


def _must_stay(new: str) -> bool:
    """Whether it is a folder with others' files, or a log that a later run here would write to."""
    if os.path.isdir(new) and not os.path.islink(new):
        return bool(os.listdir(new))
    return os.path.realpath(new) in held_by([psutil.Process()])


def _undo(before: Before, folder: Path) -> None:
    """A file is restored in its place, since it may be open, or have other links."""
    path = Path(before.path)
    if _is_as(before):
        return
    if before.stamp is None:
        path.rmdir() if path.is_dir(follow_symlinks=False) else path.unlink()
        return
    size, modified_ns = before.stamp
    if before.copy or before.link:
        path.parent.mkdir(parents=True, exist_ok=True)
        if before.link or path.is_symlink():
            path.unlink(missing_ok=True)
        if before.link:
            path.symlink_to(before.link)
            return
        (shutil.copyfile if path.exists() else shutil.copy)(folder / before.copy, path)
    else:
        os.truncate(path, min(size, path.stat().st_size))
    os.utime(path, ns=(modified_ns, modified_ns))


def _report(
    folder: Path, stuck: dict[str, list[Before]], why: dict[str, str], unsure: list[str]
) -> None:
    """Delete the copies that nobody needs, and say where the others are."""
    copies = {each.copy for its in stuck.values() for each in its if each.copy}
    kept = folder.with_name(f"kept-{folder.name}")
    if copies or unsure:
        for file in folder.rename(kept).iterdir():
            if file.name not in copies and not file.name.startswith("undone-"):
                file.unlink()
    else:
        shutil.rmtree(folder, ignore_errors=True)
    for path, its in stuck.items():
        text = f"`{path}` can't be restored ({why.get(path, 'another program has written it')})"
        if any(each.copy for each in its):
            warn_user(f"{text}; its contents from before your code was tried are in `{kept}`")
        elif os.path.isfile(path):
            inform(f"{text}, so it may have lines that your code wrote when it was tried")
    if unsure:
        inform(
            f"flame has restored `{'`, `'.join(unsure)}`, but another program may have written"
            f" there while your code did; the undone contents are in `{kept}`"
        )
