"""Finds out which attributes the user's files read, without executing them."""

import ast
import linecache
import re
import sys
from collections.abc import Iterable, Iterator
from functools import lru_cache
from pathlib import Path
from traceback import walk_stack

from flame.system.libraries import is_library
from flame.system.source import ROOT
from flame.user_code.modules import Module, read_modules

BY_STRING = {"getattr", "hasattr", "attrgetter", "methodcaller", "model_dump"}
ANY_MEMBER = re.compile(r"getattr\(\s*self,(?!\s*f?[\"']\w)|(dir|getmembers)\(self\b")
ALL_FIELDS = re.compile(
    r"(self|\*\*\w+)\.(model_dump|dict\(|__dict__)|(vars|dict)\(self\)|\*\*vars\(|\bin self\b(?!\.)"
)
"""With these, a class reads its members without naming them."""
COMPUTED_NAME = re.compile(r"getattr\(\s*[\w.()]+,\s*f?[\"'](\w+)")
CELL = re.compile(r"ipykernel|ipython-input|<python-input|marimo")


def text_of(file: str) -> str:
    """Return a file or a cell as tracebacks show it; an empty text if it is gone."""
    return "".join(linecache.getlines(file))


def unread(names: Iterable[str], files: list[str], module: str) -> set[str]:
    """Return the names that none of the user's code reads. It searches only while one is left.

    files: those of the plug-ins. module: that of the class with these names.
    """
    left = {*names}
    for text in _texts(files, module) if left else ():
        if any(name in text for name in left):
            left -= _read_in(text)
        starts = (*COMPUTED_NAME.findall(text),)
        left = {name for name in left if not name.startswith(starts)}
        if not left:
            break
    return left


def is_read_nearby(name: str) -> bool:
    """Whether a file in the working folder, or one level below, reads this attribute."""
    files = (file for pattern in ("[!.]*.py", "[!.]*/*.py") for file in Path.cwd().glob(pattern))
    return any(name in text and name in _read_in(text) for text in map(text_of, map(str, files)))


def _texts(files: list[str], module: str) -> Iterator[str]:
    """Yield these files, the script or the cells, the files beside them, and all that they import.

    A task may have a function for an algorithm that isn't in this run.
    """
    yield from map(text_of, files)
    callers = [frame.f_code.co_filename for frame, _ in walk_stack(None)]
    callers += [
        getattr(sys.modules["__main__"], "__file__", ""),
        *filter(CELL.search, [*linecache.cache]),
    ]
    paths = {Path(file): text_of(file) for file in {*files, *callers} if file}
    own = [path for path in paths if not (is_library(path) or path.is_relative_to(ROOT))]
    yield from (paths[path] for path in own)
    for folder in {path.parent for path in own if path.suffix == ".py"}:
        yield from map(text_of, map(str, folder.glob("*.py")))
    imports = (name for path in own for name in Module("", path, paths[path].encode()).imports)
    yield from (text_of(str(each.path)) for each in read_modules([module, *imports]).values())


@lru_cache(maxsize=256)
def _read_in(text: str) -> frozenset[str]:
    """Return the attributes that a text reads, and the strings by which it may look one up."""
    try:
        nodes = [*ast.walk(ast.parse(text))]
    except SyntaxError, ValueError:
        return frozenset(re.findall(r"\.(\w+)", text))
    read = {node.attr for node in nodes if isinstance(node, ast.Attribute)}
    variables = {node.id for node in nodes if isinstance(node, ast.Name)}
    if BY_STRING & (read | variables):
        strings = (str(node.value) for node in nodes if isinstance(node, ast.Constant))
        read.update(*(each.split(".") for each in strings))
    for kind in (node for node in nodes if isinstance(node, ast.ClassDef)):
        for statement in kind.body:  # here, members have no `self` before them
            parts = getattr(statement, "decorator_list", [statement])
            bare = (node for part in parts for node in ast.walk(part) if isinstance(node, ast.Name))
            read.update(node.id for node in bare if isinstance(node.ctx, ast.Load))
    return frozenset(read)
