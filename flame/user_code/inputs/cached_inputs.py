"""Finds the inputs that a run has without reading them, since the user's modules keep them.

A cache that an earlier run has filled passes on what that run read for it. One that the script has
filled, and a file that it holds open, are known only by the names in the modules. A value may also
hold a part of a module that only the script imports, whose file is then an input.
"""

import os
import re
import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from glob import escape, glob
from inspect import unwrap
from pathlib import Path, PurePath
from types import FunctionType
from typing import Any

import psutil

from flame.user_code.code_copy import Code
from flame.user_code.counted_code import quoted_in
from flame.user_code.inputs.record import AWAITED, COMPILED_FORMATS, Input, is_users_file, look_at
from flame.user_code.inputs.recorder import READ_BY
from flame.user_code.module_search import Modules
from flame.user_code.module_values import changed_by_runs
from flame.user_code.secrets_in_source import typed_keys
from flame.user_code.syntax_trees import nested_codes

_FILE = re.compile(r"[\w/.-]+\.[a-zA-Z]\w*")


def cached_inputs(code: Code, attributes: Collection[str] = ()) -> Iterator[Input]:
    """attributes: those in which the plug-ins may keep something from run to run."""
    if not (modules := code.modules):
        return
    held = code.values.held_modules(modules) if code.values else {}
    yield from (look_at("read", str(it.path)) for it in held.values())
    caches = [*_filled_caches(held | {**modules})]
    variables = {part for name, _ in changed_by_runs(modules) for part in name.split(".")[1:]}
    variables.update(attributes)
    functions = {"<module>", *attributes, *(each.__name__ for each in caches)}
    files, watched = {str(each.path) for each in modules.values()}, set[int]()
    for each, callers in [*READ_BY.values()]:
        watched.update(map(id, callers))
        own = [it for it in callers if it.co_filename in files]
        keeps = any(it.co_name in functions or variables.intersection(it.co_names) for it in own)
        if keeps or (own and each.name.endswith(".py")):  # a module runs only once
            yield each
    for function in caches:
        if id(function.__code__) not in watched:
            yield from _named_by(function)
    yield from _held_open(modules)


def _filled_caches(modules: Modules) -> Iterator[FunctionType]:
    imported = [vars(sys.modules[name]) for name in modules if sys.modules.get(name)]
    values = [value for its in imported for value in its.values()]
    classes = [each for each in values if issubclass(type(each), type)]
    values += [it for each in classes if each.__module__ in modules for it in vars(each).values()]
    for value in values:
        cache: Any = value.__func__ if type(value) in (staticmethod, classmethod) else value
        is_filled = hasattr(type(cache), "cache_info") and cache.cache_info().currsize
        if is_filled and type(function := unwrap(cache)) is FunctionType:
            yield function


def _named_by(function: FunctionType) -> Iterator[Input]:
    """Yield the files and variables among its constants, its defaults and its global variables."""
    codes = [function.__code__, *nested_codes(function.__code__)]
    names = {name for code in codes for name in code.co_names}
    values = [each for code in codes for each in code.co_consts] + [*(function.__defaults__ or ())]
    values += [function.__globals__.get(name) for name in sorted(names)]
    texts = [str(each) for each in values if type(each) is str or isinstance(each, PurePath)]
    folder = os.path.dirname(function.__code__.co_filename)
    yield from _among(texts, [folder], with_variables=bool(names & {"environ", "getenv"}))


def named_in(sources: Iterable[str | bytes], folders: Collection[str]) -> dict[str, str]:
    """Return the digests of the files and variables that some code has in quotes, by their keys."""
    texts = [text for source in sources for text in quoted_in(source)]
    found = [*_among(texts, folders, with_variables=True, how="read")]
    paths = (os.path.join(at, it) for it in texts if _FILE.fullmatch(it) for at in ("", *folders))
    found += (look_at(AWAITED, it) for it in paths if not os.path.exists(it))
    return {it.key: it.digest for it in found}


def _among(
    texts: list[str], folders: Iterable[str], *, with_variables: bool, how: str = "named"
) -> Iterator[Input]:
    folders = {"", *folders, *filter(os.path.isdir, texts)}
    for text in (it for it in texts if re.fullmatch(r"[^\0\n]*\w[^\0\n]*", it)):
        if with_variables and text.isidentifier() and text not in typed_keys():
            yield look_at("read", f"${text}")
        files = (
            it
            for folder in folders
            for it in glob(os.path.join(escape(folder), text.replace("[", "[[]")))
        )
        yield from (look_at(how, it) for it in files if os.path.isfile(it) and is_users_file(it))


def _held_open(modules: Modules) -> Iterator[Input]:
    """Yield such a file as an `h5py.File` of a module. Only Linux tells the mode."""
    with suppress(psutil.Error, OSError):
        for held in psutil.Process().open_files():
            mode = getattr(held, "mode", "r" if held.path.endswith(COMPILED_FORMATS) else "w")
            name = os.fsencode(Path(held.path).name)
            is_named = any(name in module.source for module in modules.values())
            if mode in ("r", "r+") and is_named and is_users_file(held.path):
                yield look_at("named", held.path)
