"""All of the user's code that a condition runs, and running it from that copy.

A plug-in's `source` is a digest of its code. When a condition is made, the code behind each digest
is kept in memory. So the condition can still be run after an edit, and then runs the code that its
fingerprint names.
"""

import os
import pickle
import re
import sys
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from io import BytesIO
from operator import getitem
from pathlib import Path, PurePath
from types import FunctionType
from typing import Any
from weakref import WeakKeyDictionary

from flame.errors import ConfigError, Misfit
from flame.folders import SHIPPED_FILES
from flame.migrations.modules import former_names
from flame.migrations.plug_ins import first_digest_of, shipped_place
from flame.system.call_cache import memoized
from flame.system.processes import forking_by_default
from flame.user_code.counted_code import (
    PlugInCode,
    counted_digests,
    functions_of,
    have_one_code,
    reached_code,
    text_of,
    unused_functions,
)
from flame.user_code.importer import (
    import_current,
    imported_beside,
    importing_from,
    watching_imports,
)
from flame.user_code.inputs.access_hooks import OWN_FILES
from flame.user_code.inputs.recorder import UNUSED, Handover, handover, recording, take_over
from flame.user_code.module_search import (
    Module,
    Modules,
    file_of,
    is_users,
    read_modules,
    short_digest,
)
from flame.user_code.module_values import ModuleValues, with_outside, with_values
from flame.user_code.project_paths import script_folder
from flame.user_code.script_classes import Copies, PickledClasses, find_definition
from flame.user_code.secrets import Secrets, script_secrets
from flame.user_code.value_digests import (
    NotCopied,
    ValueDigest,
    is_importable,
    is_of_script,
    names_a_copy,
)
from flame.user_code.value_texts import ValueTexts, script_texts


@dataclass(frozen=True)
class Code:
    """sources: the digest of each plug-in, by its `type`.
    own_seeds: a script's settings `seed` that could be the condition's, but aren't.
    script_values: the texts of the script's variables that its classes read.
    values: those in its modules; None if they are left as they are.
    same_sources: the digest of a script's class, by each other one that stored runs have.
    plug_ins: what each consists of. A stored run's code doesn't say.
    """

    sources: Mapping[str, str] = field(default_factory=dict)
    modules: Modules = field(default_factory=dict)
    cells: PickledClasses | None = None
    own_seeds: Mapping[str, int] = field(default_factory=dict, compare=False)
    script_values: Mapping[str, str] = field(default_factory=dict, compare=False)
    values: ModuleValues | None = field(default=None, compare=False)
    same_sources: Mapping[str, str] = field(default_factory=dict, compare=False)
    plug_ins: Mapping[str, PlugInCode] = field(default_factory=dict, compare=False)

    @classmethod
    def joined(cls, parts: Iterable["Code"]) -> "Code":
        """Raises ValueError if they have two versions of something."""
        sources, modules, cells = dict[str, str](), dict[str, Module](), None
        own_seeds, script_values, same = dict[str, int](), dict[str, str](), dict[str, str]()
        plug_ins = dict[str, PlugInCode]()
        for part in parts:
            sources |= part.sources
            plug_ins |= part.plug_ins
            own_seeds |= part.own_seeds
            script_values |= part.script_values
            same |= part.same_sources
            for name, module in part.modules.items():
                if modules.setdefault(name, module).digest != module.digest:
                    raise Misfit(
                        "the condition has plug-ins from before and after an edit of"
                        f" `{module.file}`",
                        "create all of them again",
                    )
            if cells is not None and part.cells not in (None, cells):
                raise Misfit(
                    "the condition has classes from the cells of several runs",
                    "take all from one run, or all from the notebook",
                )
            cells = cells or part.cells
        for digest in sources.values():
            same |= dict.fromkeys(sorted(EARLIER_SOURCES.get(digest, ())), digest)
        return cls(sources, modules, cells, own_seeds, script_values, None, same, plug_ins)

    @property
    def digests(self) -> dict[str, str]:
        """The digest of each module, by its file."""
        return {module.file: module.digest for module in self.modules.values()}

    @property
    def texts(self) -> list[str | bytes]:
        """The sources of its modules and its script."""
        cells = self.cells.texts.values() if self.cells else ()
        return [*(module.source for module in self.modules.values()), *cells]

    def calls(self, *functions: str) -> bool:
        """Whether one of its modules calls a function with one of these names."""
        return any(module.calls.intersection(functions) for module in self.modules.values())

    @property
    def has_breakpoints(self) -> bool:
        return self.calls("breakpoint", "set_trace")

    def edited_files(self, harmless: Collection[str] = (), *, is_whole: bool = False) -> list[str]:
        """Return the files whose counted code is no longer that of their copy.

        harmless: the digests of versions for which the run was kept.
        """
        edited, unused = [], self.values.unused if self.values else ()
        for old in self.modules.values():
            shipped = SHIPPED_FILES / old.file.removeprefix("flame/")  # an upgrade may move it
            path = shipped if old.name.startswith("flame.examples.") else old.path
            with suppress(OSError):
                new = Module(old.name, path, path.read_bytes())
                if new.digest not in (old.digest, *harmless):
                    left_out = () if is_whole else {*unused, *functions_of(new) - functions_of(old)}
                    is_same = counted_digests(old, left_out) == counted_digests(new, left_out)
                    edited += [] if is_same else [old.file]
        return edited

    def with_counted(self, values: ModuleValues, settings: str) -> ModuleValues:
        """Add what counts of the code to its values. settings: those of its plug-ins, as text."""
        if not self.sources or self.plug_ins.keys() != self.sources.keys():
            return values
        unused, counted = unused_functions(self.modules, settings), {}
        for where, each in self.plug_ins.items():
            digests = {name: counted_digests(self.modules[name], unused) for name in each.modules}
            counted[where] = short_digest(ascii([each.digest, digests]).encode())
        start = [settings, values.held, *(each.text for each in self.plug_ins.values())]
        reachable = values.held_modules(self.modules) | {**self.modules}
        statements = reached_code((it.source for it in reachable.values()), start)
        parts: list[Module | PlugInCode] = [*self.modules.values(), *self.plug_ins.values()]
        imports = {*values.imports, *(name for part in parts for name in part.imports)}
        values = replace(values, counted=counted, unused=(*unused,))
        return with_outside(values, self.modules, statements, imports)


def place_of(where: str) -> str:
    """Return the module or the file of a plug-in. A file may begin with a drive, such as `C:`."""
    return where.rsplit(":", 1)[0]


def module_of(where: str) -> str:
    """Return the module of `module:Name` or `folder/file.py:Name`."""
    place = place_of(where)
    return PurePath(place).stem if place.endswith(".py") else place


def find_file(place: str) -> Path:
    """The file in the current folder, or else the one that comes with flame."""
    own, shipped = Path.cwd() / place, SHIPPED_FILES / shipped_place(place)
    return shipped if shipped.is_file() and not own.is_file() else own


def add_to_path(where: str) -> Path | None:
    """Let the module of a plug-in be found. Returns its file, if `where` names one."""
    place = place_of(where)
    file = find_file(place) if place.endswith(".py") else None
    if (folder := str(file.parent if file else Path.cwd())) not in sys.path:
        sys.path.append(folder)
    return file


def named_file(where: str) -> Path:
    """Return the file that the name of a plug-in stands for, if it isn't installed."""
    place = place_of(where)
    file = find_file(place) if place.endswith(".py") else f"./{place.replace('.', '/')}.py"
    return Path(os.path.abspath(file))


def is_in_project(where: str) -> bool:
    """Whether this user's project has a plug-in of that name. A run may name anybody's file."""
    file = named_file(where)
    projects = (Path.cwd(), SHIPPED_FILES)
    is_inside = any(path.is_relative_to(top) for path in (file, file.resolve()) for top in projects)
    return (is_inside or str(file.parent) in sys.path) and not lies_in_a_run(where)


def lies_in_a_run(where: str) -> bool:
    """Whether the name of a plug-in stands for a file that came with the folder of a run."""
    file = named_file(where)
    is_there = os.path.exists(file) or os.path.exists(file.with_suffix(""))
    return is_there and any(
        os.path.isfile(folder / "condition.json") and os.path.isdir(folder / "telemetry")
        for folder in file.parents
    )


def digest_of(modules: Modules, cells: str = "") -> str:
    """Return the `source` of a plug-in with this code."""
    parts = [f"{name} {module.digest}" for name, module in sorted(modules.items())]
    return short_digest("\n".join([cells, *parts]).encode())


def has_digest(where: str, modules: Modules, source: str) -> bool:
    """Whether a plug-in with this code has that `source` in any release."""
    own = modules.get(module_of(where))
    return source == digest_of(modules) or bool(own and source == first_digest_of(own.source))


# ---- the code as it is now

_KEPT: dict[tuple[str, str], Code] = {}
"""The modules behind each `type` and `source` that this process has seen."""
_COPIED = WeakKeyDictionary[type, Code]()
"""The code from which each copy of a script's class was made."""
EARLIER_SOURCES = defaultdict[str, set[str]](set)
"""For the digest of a script's class, the other ones that stored runs have of it."""
_SEEDS_VARY = ContextVar("seeds_vary", default=False)


def among_seeds(count: int) -> AbstractContextManager[object]:
    """Within this, a script asks for `count` seeds at once. Its one `args.seed` can't stand for
    several, so it is then a value like any other, also in the run whose seed equals it.
    """
    return _SEEDS_VARY.set(count > 1)


def current_code(where: str, kind: type, seed: int | None = None) -> Code:
    """Return the code of a plug-in as it is now, without its cells. Edited modules are imported
    again.

    seed: that of the condition, once it is known.

    Raises ValueError if it can't be copied, and what an import raises.
    """
    if is_of_script(kind):
        return _code_of_script(where, kind, seed)
    modules = import_current([module_of(where)], module_of(where))
    if module_of(where) not in modules:
        raise NotCopied(
            f"`{where}` has no source file, so a run can't keep its code",
            "define the class in a `.py` file, a script or a notebook",
        )
    code = Code({where: digest_of(modules)}, modules, plug_ins={where: PlugInCode((*modules,))})
    _KEPT[where, code.sources[where]] = code
    return code


def _code_of_script(where: str, kind: type, seed: int | None) -> Code:
    """An `args.seed` that is the condition's seed is in the fingerprint already."""
    found = memoized(
        kind, lambda: ValueDigest(kind, secrets=script_secrets(), folder=script_folder())
    )
    modules = import_current(sorted(filter(is_users, found.imported)))
    modules |= read_modules(found.imported_later)
    digest, own_seeds = _digest_of_script(found, seed)
    texts = memoized(found, lambda: script_texts(found, script_secrets()))
    text = memoized((text_of, found), lambda: text_of(found.met))
    imports = frozenset(found.imported | found.imported_later)
    plug_ins = {where: PlugInCode((*sorted(modules),), digest, text, imports)}
    sources = {where: digest_of(modules, digest)}
    return Code(sources, modules, None, own_seeds, texts, plug_ins=plug_ins)


def _digest_of_script(found: ValueDigest, seed: int | None) -> tuple[str, dict[str, int]]:
    """Also returns `Code.own_seeds`."""
    own_seeds = {name: own for name, own in found.seeds.items() if seed not in (None, own)}
    counted = own_seeds
    if seed is not None and _SEEDS_VARY.get():
        counted, own_seeds = found.seeds, {}
    return found.digest + (f" {counted}" if counted else ""), own_seeds


def copied_source(kind: type, stored: Modules, seed: int, folder: Path) -> str | None:
    """Return the digest that a stored class would get today, in a script in that folder.

    stored: the modules of its run. Returns None if they have been edited.
    """
    secrets = script_secrets()
    found = memoized((kind, folder), lambda: ValueDigest(kind, secrets=secrets, folder=folder))
    modules = read_modules([*filter(is_users, found.imported), *found.imported_later])
    digest = _digest_of_script(found, seed)[0]
    return digest_of(modules, digest) if have_one_code(stored, modules) else None


def source_now(where: str) -> str:
    """Return the digest of the code that a plug-in would run, without importing it."""
    if where in running_code().sources:
        return running_code().sources[where]
    add_to_path(where)
    return digest_of(read_modules([module_of(where)], module_of(where)))


def project_code(stored: Code) -> Code | None:
    """Return the project's files, if they have the same code as a run. Executes nothing."""
    if stored.cells is not None:
        return None
    modules: dict[str, Module] = {}
    for where, source in stored.sources.items():
        add_to_path(where)
        module = module_of(where)
        found = read_modules([module], module)
        if not has_digest(where, found, source):
            return None
        modules |= found
    return Code(stored.sources, modules)


def kept_code(where: str, source: str, kind: type, *, alone: bool = False) -> Code | None:
    """Return the code behind a plug-in's digest; None if this process doesn't have it.

    alone: without the other plug-ins that are being run, since the condition has other versions.
    """
    if kind in _COPIED:  # a run that goes on needs its own copy, which its checkpoint names
        return _COPIED[kind]
    code = running_code()
    if code.sources.get(where) == source and not is_of_script(kind):
        return _part_of(code, where) if code.cells or alone else code
    return _KEPT.get((where, source))


# ---- running a copy

_RUNNING: list[tuple[Code, Copies]] = []
"""The code that is being run, innermost last, with the copies of its cells."""


def running_code() -> Code:
    """Return the code that is being run; an empty one if there is none."""
    return _RUNNING[-1][0] if _RUNNING else Code()


def running_copies() -> Copies:
    """Return the copies of the cells that are being run."""
    return _RUNNING[-1][1] if _RUNNING else Copies()


def script_globals() -> dict[str, str]:
    """Return the texts of the global variables in the running copy of a script."""
    variables, secrets = dict[str, Any](), Secrets()
    for copy in _RUNNING[-1][1].values() if _RUNNING else ():
        variables |= getattr(copy, "__globals__", {})
    own = (item for item in variables.items() if not item[0].startswith("__"))
    described = (ValueTexts("__main__", *item, script_folder(), secrets) for item in own)
    return {name: text for each in described for name, text in each.texts.items()}


@contextmanager
def running(code: Code, earlier: Copies | None = None) -> Iterator[None]:
    """Let names of plug-ins, and imports, stand for this code. Raises ValueError.

    earlier: copies of its cells to go on with; None for new ones.
    """
    if not code.sources or code == running_code():
        yield
        return
    with ExitStack() as stack:
        OWN_FILES.update(str(module.path) for module in code.modules.values())
        stack.enter_context(former_names())
        stack.enter_context(forking_by_default())
        stack.enter_context(importing_from(code.modules))
        stack.enter_context(watching_imports(code.sources))
        if code.values is not None and code.values is not running_code().values:
            stack.enter_context(with_values(code.values, code.modules))
        copies = stack.enter_context(code.cells.unpacked(earlier)) if code.cells else Copies()
        _COPIED.update({copy: code for copy in copies.values() if isinstance(copy, type)})
        for where, source in code.sources.items():
            if not names_a_copy(module_of(where), where):
                _KEPT[where, source] = _part_of(code, where)
        UNUSED.append(frozenset(code.values.unused if code.values else ()))
        stack.callback(UNUSED.pop)
        _RUNNING.append(entry := (code, copies))
        stack.callback(_RUNNING.remove, entry)
        yield


_RECEIVED = ExitStack()
_SENT: list[Code] = []


def keep_running(code: Code, sent: Handover | None = None) -> None:
    """Run the code that this process was sent, until it is sent other code."""
    _RECEIVED.close()
    _RECEIVED.enter_context(running(code))
    if sent is not None and code.sources:
        _RECEIVED.enter_context(recording(take_over(sent)))
    _SENT[:] = [code]


def was_sent() -> bool:
    """Whether this process runs code that another one has sent to it."""
    return any(code.sources for code in _SENT)


class _Call:
    """Whoever loads its pickle calls the function, and gets the result."""

    def __init__(self, function: Callable[..., Any], *arguments: Any) -> None:
        self._call = function, arguments

    def __reduce__(self) -> tuple[Any, ...]:
        return self._call


def behind_its_code(value: Any) -> tuple[Any, ...]:
    """Reduce a value so that a new process runs this one's code before it loads the value."""
    return getitem, ((_Call(keep_running, running_code(), handover()), value), 1)


def _part_of(code: Code, where: str) -> Code:
    """Return the modules of one plug-in. Those of others would conflict with their next version."""
    known = _KEPT.get((where, code.sources[where]))
    names = known.modules.keys() & code.modules.keys() if known else code.modules.keys()
    modules = {name: code.modules[name] for name in sorted(names)}
    its = {it: each for it, each in (known or code).plug_ins.items() if it == where}
    return Code({where: code.sources[where]}, modules, plug_ins=its)


def find_running(module: str, name: str) -> Any:
    """Return a class or a function of the code that is being run."""
    if names_a_copy(module, name):
        if name not in (copies := _RUNNING[-1][1]):
            raise ConfigError(
                f"a setting holds a `{name}`, which the run lacks, since its class never names it",
                f"annotate that setting with `{name}`",
            )
        return copies[name]
    return find_definition(module, name)


class _ByName(pickle.Pickler):
    """Names the user's classes, also those that their module no longer has."""

    def reducer_override(self, value: Any) -> Any:
        if not isinstance(value, type | FunctionType) or value is find_running:
            return NotImplemented
        if is_of_script(value) or is_importable(value):
            return find_running, (value.__module__, value.__qualname__)
        return NotImplemented


def pickle_by_name(value: Any) -> bytes:
    """Return a pickle that gets its classes from the code that is run when it is loaded."""
    _ByName(file := BytesIO(), pickle.HIGHEST_PROTOCOL).dump(value)
    return file.getvalue()


def is_running(kind: type) -> bool:
    """Whether this very class belongs to the code that is being run."""
    if is_of_script(kind):
        return False
    return kind.__module__ in sys.modules and (
        find_definition(kind.__module__, kind.__qualname__) is kind
    )


# ---- Finds the user's modules that a run uses without having a copy of them.
#
# A library may import one by its name, which no `import` of the user's code shows. An edit of such
# a module would change the results, but not the fingerprint. It isn't found if its name is
# computed, and only the script, a pool or the processes of a real run import it.


_DOTTED = re.compile(r"([A-Za-z_][\w.]*?)[.:](\w+)", re.ASCII)


def uncopied_modules(settings: Iterable[Any], apart: Iterable[str]) -> list[str]:
    """Return those that were imported while the code ran, or that a setting names.

    The settings count because the script may have imported the module before, and because the
    processes of a pool or of a real run import on their own.

    apart: modules that don't affect the results, such as that of a callback.
    """
    copies, values = running_code().modules, running_code().values
    apart = [*apart, *(values.imports if values else ())]  # these are among the run's inputs
    imported = imported_beside(running_code().sources) & sys.modules.keys()  # not only looked for
    found = {*imported, *_named_in([*settings])} - copies.keys() - read_modules(apart).keys()
    # A library imports hundreds of its modules late, so each package is looked for only once.
    packages = {name.partition(".")[0] for name in found}
    libraries = {package for package in packages - {"flame"} if not is_users(package)}
    found = {name for name in found if name.partition(".")[0] not in libraries}
    return sorted(name for name in found if is_users(name) and file_of(name) is not None)


def _named_in(value: Any) -> Iterator[str]:
    if isinstance(value, Mapping | list):
        for part in value.values() if isinstance(value, Mapping) else value:
            yield from _named_in(part)
    elif isinstance(value, str) and (match := _DOTTED.fullmatch(value)) and is_users(match[1]):
        module, name = match.groups()
        with suppress(OSError):
            file = file_of(module)
            if file and re.search(rf"^(def|class) {name}\b".encode(), file.read_bytes(), re.M):
                yield module
        yield f"{module}.{name}"
