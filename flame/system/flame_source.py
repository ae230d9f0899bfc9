"""flame's own source files, and digests of them, by which processes, runs and caches tell which
code they have.
"""

import os
import re
from collections.abc import Mapping
from functools import cache, lru_cache
from hashlib import blake2b
from pathlib import Path
from zlib import crc32

import flame
from flame.system.machine import changed_ns

PATTERNS = ("**/*.py", "hardware/devices/*.yaml")
"""The code, and the devices whose prices it reads."""
ROOT = Path(flame.__file__).parent

_LATER: list[Mapping[str, bytes]] = []


def read_source() -> dict[str, bytes]:
    """Return the text of each file as it is now, by a name such as `flame/roles/cycle.py`."""
    paths = sorted(path for pattern in PATTERNS for path in ROOT.glob(pattern) if path.is_file())
    texts = {f"flame/{path.relative_to(ROOT).as_posix()}": path.read_bytes() for path in paths}
    # A wheel has the examples, and a checkout doesn't.
    return {name: text for name, text in texts.items() if not name.startswith("flame/examples/")}


@cache
def running_source() -> Mapping[str, bytes]:
    """Return the files as this process first read them."""
    return read_source()


def later_sources() -> list[Mapping[str, bytes]]:
    """Return each other state in which this process has found the files, now or at an earlier call.

    An edit doesn't reach a module that is loaded, but many are loaded only when a run needs them.
    """
    _note_state(change_times())
    return [*_LATER]


def change_times() -> tuple[int | None, ...]:
    return tuple(map(_change_time, running_source()))


@lru_cache(1)
def _note_state(times: tuple[int | None, ...]) -> None:
    """Reading all files takes as long as a small run, so it is done only if one was written."""
    if (source := read_source()) not in (running_source(), *_LATER):
        _LATER.append(source)


def _change_time(file: str) -> int | None:
    try:
        return changed_ns(os.stat(f"{ROOT}{file.removeprefix('flame')}"))
    except OSError:
        return None


def digest_of_source(source: Mapping[str, bytes]) -> str:
    """Return flame's version and a digest of these files."""
    hasher = blake2b(digest_size=6)
    for name, text in source.items():
        hasher.update(name.encode() + text)
    return f"{flame.__version__}+{hasher.hexdigest()}"


@cache
def code_digest() -> str:
    """Return flame's version and a digest of the source that this process runs."""
    return digest_of_source(running_source())


# ---- Marks of flame's own files, by which runs and caches tell which code made them.
#
# A mark is a digest of a file's name and one of its code, without comments, docstrings and blank
# lines.


_TEXTS = ("flame/tasks/text/", "flame/data/corpora/corpus.py", "flame/data/corpora/storage.py")
FILLED_BY = {
    "token ids": _TEXTS,
    "frozen layers": (
        *_TEXTS,
        "flame/tasks/kernels/",
        "flame/tasks/device.py",
        "flame/tasks/pytorch/norm_layers.py",
        "flame/tasks/torch_mode.py",
    ),
    "copy of a corpus": ("flame/data/",),
    "decoded images": ("flame/data/", "flame/tasks/images/pretrained.py"),
    "trial of int16": ("flame/tasks/kernels/",),
}
"""For each cache on disk, the files and folders whose code decides what it holds."""
NAME_DIGITS, CODE_DIGITS = 8, 6
_COMMENT_OR_STRING = re.compile(
    rb"""
    (?=[\n\#"'])  # this first test makes the search several times as fast
    (?: \#[^\n]*+
      # A docstring has its lines to itself, and is no argument of a call.
      | \n[ ]*+ r?"{3} (?:[^"\\]++|\\.|"(?!""))* "{3} (?=[ \r]*+[\n\#]) (?!\s*+[)\]}])
      # Strings are found only so that a `#` in them stays.
      | (?P<string> "{3} (?:[^"\\]++|\\.|"(?!""))* "{3} | '{3} (?:[^'\\]++|\\.|'(?!''))* '{3}
          | " (?:[^"\\\n]++|\\.)* " | ' (?:[^'\\\n]++|\\.)* ' )
    )""",
    re.VERBOSE | re.DOTALL,
)


def cache_mark(cache: str) -> str:
    """Return a digest of the code that fills a cache of `FILLED_BY`, as a part of its key.

    A process that has seen this code edited may run either state, so it shares with neither.
    """
    marks = {
        file_mark(file, text)
        for source in (running_source(), *later_sources())
        for file, text in source.items()
        if file.startswith(FILLED_BY[cache])
    }
    return blake2b("".join(sorted(marks)).encode(), digest_size=4).hexdigest()


def name_mark(file: str) -> str:
    return f"{crc32(file.encode()):0{NAME_DIGITS}x}"


def marks_by_name(marks: str) -> dict[str, str]:
    length = NAME_DIGITS + CODE_DIGITS
    split = (marks[start : start + length] for start in range(0, len(marks), length))
    return {mark[:NAME_DIGITS]: mark[NAME_DIGITS:] for mark in split}


def without_comments(text: bytes) -> bytes:
    """Return a file of Python or YAML without its comments, docstrings and blank lines.

    Python's parser would take seconds for all of flame, at the start of each run.
    """
    lines = _COMMENT_OR_STRING.sub(rb"\g<string>", b"\n" + text + b"\n").splitlines()
    return b"\n".join(filter(None, map(bytes.rstrip, lines)))


@lru_cache(maxsize=4096)
def file_mark(file: str, text: bytes) -> str:
    code = without_comments(text)
    return name_mark(file) + blake2b(code, digest_size=6).hexdigest()[:CODE_DIGITS]
