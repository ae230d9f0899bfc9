"""Imports the user's modules so that it is known which source they run.

Python forgets the source of a module, and a kernel lives through many edits. So flame's finder
notes when each module is imported: if its file is older than that, the module runs that file. Any
other module is imported again before a condition uses it.

While a run goes on, the finder serves the run's modules from their copy. They keep their
`__file__`, so that they find data that lie beside them.
"""

import linecache
import sys
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from contextvars import Context, ContextVar
from importlib import import_module, invalidate_caches
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec, NamespaceLoader, PathFinder, SourceFileLoader
from importlib.util import decode_source, spec_from_file_location
from pathlib import Path
from time import time
from types import ModuleType
from typing import Any
from weakref import WeakKeyDictionary

import psutil

from flame.system import import_snapshot
from flame.system.call_cache import memoized
from flame.system.warning import warn_user
from flame.user_code.counted_code import WORD, statements_of
from flame.user_code.module_search import Module, Modules, file_of, read_modules, with_parents
from flame.user_code.module_values import (
    Texts,
    ValuesWarning,
    changed_names,
    named,
    restore,
    texts_of,
    values_now,
    variables_of,
)
from flame.user_code.secrets import Secrets
from flame.user_code.value_texts import ValueTexts

ATTEMPTS = 3


class _CopyLoader(Loader):
    """Executes a source that is in memory. It never reads bytecode, which may be of an old file."""

    def __init__(self, copy: Module, reused: ModuleType | None) -> None:
        self._copy, self._reused = copy, reused

    def create_module(self, spec: ModuleSpec) -> ModuleType | None:
        self._code = compile(self._copy.source, self._copy.path, "exec", dont_inherit=True)
        if self._reused is not None:  # like `reload`, so that the user's `models.net` is new too
            vars(self._reused).clear()
        return self._reused

    def exec_module(self, module: ModuleType) -> None:
        remember_lines(str(self._copy.path), self.get_source(module.__name__))
        exec(self._code, vars(module))
        _FINDER.sources[module] = self._copy
        if self._reused is not None:
            del _FINDER.retired[module.__name__]

    def get_source(self, name: str) -> str:
        return decode_source(self._copy.source)

    def get_data(self, path: str) -> bytes:
        """`pkgutil` reads the files of a package with this."""
        return self._copy.source if Path(path) == self._copy.path else Path(path).read_bytes()

    def get_resource_reader(self, name: str) -> Any:
        """`importlib.resources` finds the files of a package with this."""
        return SourceFileLoader(name, str(self._copy.path)).get_resource_reader(name)


def remember_lines(file: str, text: str) -> None:
    """Let tracebacks and the debugger show these lines, whatever the file has by then."""
    linecache.cache[file] = (len(text), None, text.splitlines(keepends=True), file)


class _Finder(MetaPathFinder):
    """Notes the time of each import, and finds the modules that are served from a copy.

    sources: what a module runs, once that is known.
    replaced_at: when a module got other code. Those that imported it before may hold its old parts.
    retired: modules that wait to be executed again.
    served: copies, of which the last counts, each with whether it may reuse retired modules.
    watching: sets, of which the last gets the name of each module that is imported.
    """

    def __init__(self) -> None:
        self.started_at: float = psutil.Process().create_time()
        self.imported_at = {name: time() for name in [*sys.modules] if _is_being_imported(name)}
        self.replaced_at: dict[str, float] = {}
        self.sources = WeakKeyDictionary[ModuleType, Module]()
        self.retired: dict[str, ModuleType] = {}
        self.served: list[tuple[Modules, bool]] = []
        self.watching: list[set[str]] = []

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        now = time()
        if target is not None or name not in sys.modules:
            self.imported_at[name] = now
            for imported in self.watching[-1:]:
                imported.add(name)
        if target is not None:  # the user reloads it from its file
            self.replaced_at[name] = now
            if (before := self.sources.pop(target, None)) is not None:
                linecache.cache.pop(str(before.path), None)
        if target is not None or not self.served:
            return None
        modules, may_reuse = self.served[-1]
        if (copy := modules.get(name)) is not None:
            return spec_from_file_location(
                name,
                copy.path,
                loader=_CopyLoader(copy, self.retired.get(name) if may_reuse else None),
                submodule_search_locations=[str(copy.path.parent)] if copy.is_package else None,
            )
        if any(served.startswith(f"{name}.") for served in modules):  # it has no `__init__.py`
            return PathFinder.find_spec(name, path) or ModuleSpec(name, None, is_package=True)
        return None


def _is_being_imported(name: str) -> bool:
    spec = getattr(sys.modules.get(name), "__dict__", {}).get("__spec__")
    return bool(getattr(spec, "_initializing", False))


_FINDER = _Finder()
sys.meta_path.insert(0, _FINDER)


_IMPORTED_BESIDE = defaultdict[frozenset[tuple[str, str]], set[str]](set)


def imported_beside(sources: Mapping[str, str]) -> set[str]:
    """Return the names that were imported while these plug-ins ran, also in earlier runs."""
    return _IMPORTED_BESIDE[frozenset(sources.items())]


@contextmanager
def watching_imports(sources: Mapping[str, str]) -> Iterator[None]:
    _FINDER.watching.append(imported_beside(sources))
    try:
        yield
    finally:
        _FINDER.watching.pop()


def import_current(names: Iterable[str], plug_in: str = "") -> dict[str, Module]:
    """Import these modules as their files are now. Returns them, with all that they import.

    plug_in: as in `read_modules`.

    Raises what the import raises.
    """
    memoized(warn_of_detached, warn_of_detached)
    names = [*names]
    if not all(name in sys.modules for name in names):
        invalidate_caches()
    modules = read_modules(names, plug_in)
    for _ in range(ATTEMPTS):
        outdated = _outdated(modules)
        if not outdated and all(name in sys.modules for name in names):
            return modules
        # In this call's context, a run would take these texts for those after the import.
        before = Context().run(values_now, {name: modules[name] for name in outdated}).texts
        held = held_by_notebook(outdated)
        set_by_script = _may_be_set({name: modules[name] for name in outdated})
        for name in outdated:
            _retire(name)
        with _serving(modules, may_reuse=True):
            for name in names:
                import_module(name)
        for name, texts in before.items():
            restore(modules[name], texts, set_by_script.get(name, {}))
        warn_of_lost_values(modules, before)
        watch_detached(held, outdated)
        modules = read_modules(names, plug_in)  # an import may have added to `sys.path`
    raise ImportError(f"{', '.join(sorted(_outdated(modules)))} changed with every import")


def _may_be_set(modules: Modules) -> dict[str, dict[str, Any]]:
    """Return the variables that keep their values if a script's modules are imported again.

    These are all if it is only unknown which source ran, as when one was saved a moment ago. After
    an edit, they are the constants and functions that no edited statement names.
    """
    if "__file__" not in (main := vars(sys.modules["__main__"])) or "_ih" in main:
        return {}
    variables = {name: variables_of(module) for name, module in modules.items()}
    known = {name: it for name in modules if (it := _FINDER.sources.get(sys.modules[name]))}
    if len(known) < len(modules) and all(
        it.digest == modules[it.name].digest for it in known.values()
    ):
        return variables
    for name, module in known.items():
        old, new = (
            {it.text: it for it in statements_of(each.source)} for each in (module, modules[name])
        )
        edited = WORD.findall(" ".join(old.keys() ^ new.keys()))
        constants = {it.name for it in new.values() if it.is_plain}.difference(edited)
        variables[name] = {it: variables[name][it] for it in constants & variables[name].keys()}
    return variables


def imported_as(modules: Modules) -> Modules:
    """Return those of these modules that are imported with just this code."""
    outdated = _outdated(modules)
    return {
        name: each
        for name, each in modules.items()
        if sys.modules.get(name) and name not in outdated
    }


def _retire(name: str) -> None:
    module = _FINDER.retired[name] = sys.modules.pop(name)
    _FINDER.replaced_at[name] = time()
    _FINDER.sources.pop(module, None)
    parent, _, last = name.rpartition(".")
    if parent in sys.modules and vars(sys.modules[parent]).get(last) is module:
        delattr(sys.modules[parent], last)  # or `from parent import last` would take the old one
    # A folder without `__init__.py` finds its files through its parent, so it can't stay alone.
    for inner, package in [*sys.modules.items()]:
        if inner.startswith(f"{name}.") and _is_namespace(package):
            del sys.modules[inner]


def _is_namespace(module: ModuleType | None) -> bool:
    return isinstance(getattr(module, "__dict__", {}).get("__loader__"), NamespaceLoader)


def _outdated(modules: Modules) -> set[str]:
    """Return the imported modules that may run other code than this, or hold parts of such code."""
    loaded = {
        name: module.imports.union(with_parents(name)[:-1])
        for name, module in modules.items()
        if sys.modules.get(name) is not None and not _is_being_imported(name)
    }
    outdated = {
        name
        for name, imports in loaded.items()
        if not _runs(modules[name]) or any(_replaced_since(name, other) for other in imports)
    }
    while more := {name for name in loaded.keys() - outdated if loaded[name] & outdated}:
        outdated |= more
    return outdated


def _imported_at(name: str) -> float:
    earliest = _FINDER.started_at if name in import_snapshot.MODULES else import_snapshot.TIME
    return _FINDER.imported_at.get(name, earliest)


def _replaced_since(importer: str, imported: str) -> bool:
    return _FINDER.replaced_at.get(imported, 0.0) > _imported_at(importer)


def _runs(copy: Module) -> bool:
    """Whether the imported module of that name is known to run this code."""
    module = sys.modules[copy.name]
    if module not in _FINDER.sources:
        with suppress(OSError):
            source, status = copy.path.read_bytes(), copy.path.stat()
            written_by = max(status.st_mtime, status.st_ctime) + import_snapshot.TICK_S
            is_older = written_by < _imported_at(copy.name)
            if is_older and not _may_have_old_bytecode(module, status.st_mtime):
                _FINDER.sources[module] = Module(copy.name, copy.path, source)
    known = _FINDER.sources.get(module)
    return known is not None and known.digest == copy.digest


def _may_have_old_bytecode(module: ModuleType, edited_at: float) -> bool:
    """Python takes cached bytecode for good if the file has the same size and the same second."""
    cached = Path(vars(module).get("__cached__") or "")
    return cached.is_file() and int(edited_at) <= cached.stat().st_mtime <= edited_at


@contextmanager
def _serving(modules: Modules, *, may_reuse: bool) -> Iterator[None]:
    if sys.meta_path[0] is not _FINDER:  # pytest's finder, for one, would read the files
        sys.meta_path[:] = [_FINDER, *(other for other in sys.meta_path if other is not _FINDER)]
    _FINDER.served.append(entry := (modules, may_reuse))
    try:
        yield
    finally:
        _FINDER.served.remove(entry)


_IS_ONLY_LOADED = ContextVar("is_only_loaded", default=False)
_UNUSED: dict[frozenset[Module], dict[str, ModuleType]] = {}
"""The last import of some copies, if nothing has run on it."""


def only_loading() -> AbstractContextManager[object]:
    """Keep what is imported from copies for their next use.

    A second import would wrap again what the first has wrapped, such as a function of a library.
    """
    return _IS_ONLY_LOADED.set(True)


@contextmanager
def importing_from(copies: Modules) -> Iterator[None]:
    """Let imports give these sources. Other versions of them are put aside meanwhile."""
    is_in_place = all(file_of(name) == copy.path for name, copy in copies.items())
    if is_in_place and not _outdated(copies):
        with _serving(copies, may_reuse=True):
            yield
        return
    names = {parent for name in copies for parent in with_parents(name)}
    names -= {"flame", "flame.examples"}
    aside = {name: sys.modules.pop(name) for name in names if name in sys.modules}
    times = {name: _imported_at(name) for name in aside}
    unused = _UNUSED.pop(key := frozenset(copies.values()), {})
    _UNUSED.clear()
    sys.modules.update(unused)
    for name in unused.keys() & copies.keys():
        remember_lines(str(copies[name].path), decode_source(copies[name].source))
    try:
        with _serving(copies, may_reuse=False):
            yield
        if _IS_ONLY_LOADED.get():
            _UNUSED[key] = {name: sys.modules[name] for name in names if name in sys.modules}
    finally:
        for name in names:
            sys.modules.pop(name, None)
        for copy in copies.values():
            linecache.cache.pop(str(copy.path), None)
        sys.modules.update(aside)
        _FINDER.imported_at.update(times)


# ---- Warns when a new import of an edited module discards what a notebook sets.


REMEDY = "repeat your `from ... import` lines, which gave the old objects, and set the values again"
_DETACHED: dict[str, tuple[Any, Texts]] = {}
"""Each object of the notebook that its module no longer has, with its texts at that time."""


def warn_of_lost_values(modules: Modules, before: Mapping[str, Texts]) -> None:
    for name, texts in before.items():
        if lost := [f"{name}.{each}" for each in changed_names(texts, texts_of(modules[name]))]:
            order = f"; import flame before `{name}`" if name in import_snapshot.MODULES else ""
            warn_user(
                f"`{modules[name].file}` was imported again, since your code may have been edited,"
                f" and that has changed {named(lost)}; if you had set any, {REMEDY}{order}",
                ValuesWarning,
            )


def held_by_notebook(modules: Collection[str]) -> set[str]:
    """Name the notebook's variables that are objects of these modules."""
    ids = {id(value) for module in modules for value in _variables(module).values()}
    return {name for name, value in _variables().items() if id(value) in ids}


def watch_detached(held: set[str], modules: Collection[str]) -> None:
    for name in held - held_by_notebook(modules):
        _DETACHED[name] = _variables()[name], _texts(name)


def warn_of_detached() -> None:
    for name, (old, texts) in [*_DETACHED.items()]:
        if name not in _variables() or _variables()[name] is not old:
            del _DETACHED[name]
        elif changed := changed_names(texts, _texts(name)):
            what = f"your modules don't see the change of {named(changed)}"
            warn_user(f"{what}, since they were imported again; {REMEDY}", ValuesWarning)


def _variables(module: str = "__main__") -> dict[str, Any]:
    return _public(sys.modules.get(module))


def _public(owner: Any) -> dict[str, Any]:
    return {name: each for name, each in getattr(owner, "__dict__", {}).items() if name[:1] != "_"}


def _texts(name: str) -> Texts:
    value = _variables()[name]
    value = _public(value) if isinstance(value, type) else value
    return ValueTexts("__main__", name, value, Path.cwd(), Secrets(listed=())).texts
