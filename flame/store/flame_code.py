"""Which code of flame made a run, and whether other code could have given another result.

A run records a mark for each of flame's files that its world computes with. The rule errs on one
side: an edit of a selector or a task outdates a run that used another one, too. An
experiment makes a run again after such an edit, but after an upgrade only when it is asked to.

Releases up to 0.6 recorded no such marks. Their runs are outdated as a whole.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cache, lru_cache, reduce
from operator import or_

from flame.system.flame_source import (
    digest_of_source,
    file_mark,
    later_sources,
    marks_by_name,
    name_mark,
    running_source,
)

SHOWS_RUNS = (
    "flame/__init__.py",
    "flame/__main__.py",
    "flame/analysis/",
    "flame/cli/",
    "flame/config/wording/",
    "flame/figures/",
    "flame/launch/folder/",
    "flame/launch/results/",
    "flame/portal/",
    "flame/pytest_parity.py",
    "flame/store/online_times.py",
    "flame/store/run_differences.py",
)
UNUSED_BY = {
    "real": (
        *SHOWS_RUNS,
        "flame/runtime/simulation.py",
        "flame/launch/simulation.py",
        "flame/testbed/",
    ),
    "sim": (*SHOWS_RUNS, "flame/real/"),
}
"""Files whose edits can't change a run of this world."""
NAMED = 3
"""How many files a message names."""


@dataclass(frozen=True, slots=True)
class FlameCode:
    """One state of flame's source.

    version: with a digest of all text, as `code_digest` returns it.
    marks: of all files, as one text; None if the release didn't record them.
    """

    version: str
    marks: str | None = None

    @property
    def release(self) -> str:
        return self.version.partition("+")[0]


@dataclass(frozen=True, slots=True)
class CodeEdits:
    """How some code differs from other code. It is false if no result can differ.

    releases: the other releases of flame that it is from.
    files: those that were edited, within one release.
    """

    releases: tuple[str, ...] = ()
    files: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.releases or self.files)

    def __or__(self, other: "CodeEdits") -> "CodeEdits":
        releases, files = {*self.releases, *other.releases}, {*self.files, *other.files}
        return CodeEdits(tuple(sorted(releases, key=_numbers_of)), tuple(sorted(files)))

    def __str__(self) -> str:
        parts = []
        if self.releases:
            releases = " and ".join(self.releases)
            parts.append(f"that of flame {releases}; see CHANGELOG.md")
        if self.files:
            rest = f" and {len(self.files) - NAMED} more" if len(self.files) > NAMED else ""
            parts.append(", ".join(self.files[:NAMED]) + rest)
        return "; ".join(parts)


def _numbers_of(release: str) -> list[int]:
    return [*map(int, re.findall(r"\d+", release))]


def code_edits(codes: Iterable[FlameCode], other: FlameCode | None = None) -> CodeEdits:
    """Say how the code of runs differs from other code, by default from today's."""
    return reduce(or_, (_edits(code, other or todays_code()) for code in codes), CodeEdits())


@lru_cache(maxsize=256)
def _edits(code: FlameCode, other: FlameCode) -> CodeEdits:
    if code.version == other.version:
        return CodeEdits()
    if code.marks is None or other.marks is None:
        return CodeEdits(releases=(code.release,))
    mine, theirs = marks_by_name(code.marks), marks_by_name(other.marks)
    files = {name_mark(file): file for file in running_source()}
    # A new file matters only through one that imports it, or whose place it has taken.
    edited = [name for name in mine.keys() & theirs.keys() if mine[name] != theirs[name]]
    edited += mine.keys() - theirs.keys() - files.keys()
    if edited and code.release != other.release:
        return CodeEdits(releases=(code.release,))
    return CodeEdits(files=tuple(files.get(name, "a file that is gone") for name in edited))


def codes_in_use(world: str) -> list[FlameCode]:
    """Return the code of a run in this process: today's, and each edit that it may have loaded."""
    first = todays_code(world)
    later = (code_of_source(source, world) for source in later_sources())
    return [first, *(code for code in later if _edits(first, code))]


@cache
def todays_code(world: str | None = None) -> FlameCode:
    """Return the code of this process; with a world, only what such a run uses."""
    return code_of_source(running_source(), world)


def code_of_source(source: Mapping[str, bytes], world: str | None = None) -> FlameCode:
    """Return the code that these files stand for. world: as for `todays_code`."""
    unused = UNUSED_BY[world] if world else SHOWS_RUNS
    marks = (file_mark(file, source[file]) for file in source if not file.startswith(unused))
    return FlameCode(digest_of_source(source), "".join(marks))
