"""Marks of flame's own files, by which runs and caches tell which code made them.

A mark is a digest of a file's name and one of its code, without comments, docstrings and blank
lines.
"""

import re
from functools import lru_cache
from hashlib import blake2b
from zlib import crc32

from flame.system.source import later_sources, running_source

_TEXTS = ("flame/tasks/text/", "flame/data/corpus.py", "flame/data/prepared.py")
FILLED_BY = {
    "token ids": _TEXTS,
    "frozen layers": (
        *_TEXTS,
        "flame/tasks/kernels/",
        "flame/tasks/device.py",
        "flame/tasks/norms.py",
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
    code = text if file.endswith(".c") else without_comments(text)
    return name_mark(file) + blake2b(code, digest_size=6).hexdigest()[:CODE_DIGITS]
