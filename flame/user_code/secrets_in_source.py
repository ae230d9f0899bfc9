"""What the user's source shows of keys: the variables that it names, and keys typed into it.

A copy of the source has a mark in place of each typed key. The mark has a hash, by which the key is
found again in the user's file. The patterns are stricter than those for values (`secrets`), since a
copy may have to run with its marks.
"""

import os
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

from flame.system.call_cache import memoized
from flame.user_code.module_search import Module, Modules, read_modules, short_digest

CLEAR = "(?i:password|(api|access|auth|secret|wandb|hf)[-_]?(key|token))"
SHORT = "(?i:(?<![a-z])(pwd|passwd|passphrase|secret|(db|sql|smtp|mail)_?pass))"
"""Clear unless the value is a path, as that of `PWD` is."""
PATH = r"(~|\.\.?)?/|\.\.?(?![^\"'])"
"""The beginning of one, or a whole `.`."""
VAGUE = "((?i:(?<![a-z])(key|token|secret))|Key|Token|Secret)"
RANDOM = "(?=[A-Za-z]*[0-9][A-Za-z]+[0-9])[A-Za-z0-9]{24}"
ISSUED = re.compile(
    rf"(?<![\w-])(hf_|gh[opsu]_|github_pat_|sk-|xox[bp]-)[\w-]*?{RANDOM}[\w-]*", re.A
)
"""A key that shows who has issued it."""
MARK = re.compile("withheld_[0-9a-f]{12}")
_SET_TO = r"""["']?\]?(: *str)? *[:=] *["']"""
_LETTER = r"""[^\s"'\\{}]"""
_TYPED = (
    re.compile(rf"""({CLEAR}|{SHORT}){_SET_TO}(?![A-Z_]+["']|{PATH})(?P<key>{_LETTER}+)["']"""),
    re.compile(rf"""{VAGUE}{_SET_TO}(?P<key>[\w-]*?{RANDOM}[\w-]*)["']""", re.A),
    re.compile(r"""://[^\s:/@]*:(?P<key>[^\s"'\\{}/$%@]{8,})@"""),
    re.compile(f"(?P<key>{ISSUED.pattern})", re.A),
)
_NAME = re.compile(r"""(?<=["'])\w+(?=["'])|(?<=\$)\w+|(?<=\$\{)\w+""")
_PART = re.compile(r"[^\W\d_]+|\d+")
_SOURCES: dict[str, str] = {}
"""By module. A value is described alike wherever that is done, so they are kept for the process."""


def note_sources(modules: Modules) -> None:
    """Read these modules, the script or the notebook's cells, and the modules that these import."""
    for name, module in {**script_and_imports(), **modules}.items():
        _SOURCES[name] = module.source.decode("latin-1")


def script_and_imports() -> dict[str, Module]:
    """The source of `__main__` is empty if it isn't known, as under `python -c`."""
    return memoized(note_sources, _script_and_imports)


def _script_and_imports() -> dict[str, Module]:
    main = vars(sys.modules["__main__"])
    cells = [cell.encode(errors="replace") for cell in main.get("_ih", ())]  # IPython's inputs
    with suppress(KeyError, TypeError, OSError):
        cells.append(Path(main["__file__"]).read_bytes())
    script = f"{main.get('__package__') or ''}.__main__"  # `python -m` allows relative imports
    named = (name for cell in cells for name in Module(script, Path(), cell).imports)
    imports = [name for name in named if name.partition(".")[0]]  # it may lack a package
    return read_modules(imports) | {"__main__": Module("__main__", Path(), b"\n".join(cells))}


def noted_sources() -> tuple[str, ...]:
    """Return them with one character for a byte."""
    return tuple(_SOURCES.values())


def named_variables() -> dict[str, str]:
    """Return those of the environment that a source has in quotes or after `$`."""
    words = _found_in(noted_sources())[0]
    return {name: os.environ[name] for name in sorted(words.intersection(os.environ))}


def is_typed(text: str) -> bool:
    return any(text in source for source in _SOURCES.values())


def is_written_out(text: str, *, may_have_seed: bool = False) -> bool:
    """Whether the sources or the command line have all its words and numbers, but for a seed."""
    parts = {*_PART.findall(text)}
    new = parts.difference(*map(_parts_of, (*_SOURCES.values(), *sys.argv[1:])))
    is_seed = (
        len(new) == 1 and re.fullmatch(r"0|[1-9]\d*", min(new)) and not "".join(parts).isdigit()
    )
    return not new or (may_have_seed and bool(is_seed))


@lru_cache(maxsize=4096)
def _parts_of(source: str) -> frozenset[str]:
    return frozenset(_PART.findall(source))


def typed_keys() -> frozenset[str]:
    return _found_in(noted_sources())[1]


def mark_of(key: str) -> str:
    return f"withheld_{short_digest(ascii(key).encode())}"


def without_keys(source: str) -> str:
    """Return a source with marks. What is only named like a key may be a word elsewhere."""
    for start, end in reversed([*_places(source)]):
        source = source[:start] + mark_of(source[start:end]) + source[end:]
    return source


def with_keys(copy: str, original: str) -> str:
    """Replace the marks of a copy, as far as the original still has their keys."""
    keys = {mark_of(key): key for key in _keys_in(original)}
    return MARK.sub(lambda mark: keys.get(mark[0], mark[0]), copy)


def _places(source: str) -> Iterator[tuple[int, int]]:
    """Yield where the keys are, without those inside another."""
    spans = [found.span("key") for pattern in _TYPED for found in pattern.finditer(source)]
    reached = 0
    for start, end in sorted(spans, key=lambda span: (span[0], -span[1])):
        if start >= reached and not MARK.match(source, start):
            yield start, (reached := end)


@lru_cache(maxsize=1)
def _found_in(sources: tuple[str, ...]) -> tuple[frozenset[str], frozenset[str]]:
    none = frozenset[str]()
    return none.union(*map(_words_in, sources)), none.union(*map(_keys_in, sources))


@lru_cache(maxsize=4096)
def _keys_in(source: str) -> frozenset[str]:
    return frozenset(source[start:end] for start, end in _places(source))


@lru_cache(maxsize=4096)
def _words_in(source: str) -> frozenset[str]:
    return frozenset(_NAME.findall(source))
