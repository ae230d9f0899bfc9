"""Finds the user's modules that a plug-in imports, without executing any of them.

A module is the user's unless it is Python's, flame's, or installed. The package of the plug-in
itself always counts. Imports are read from the source, so those inside functions count too, and the
result doesn't depend on what else the process has imported. Where a name is computed, as in
`import_module(f"nets.{name}")`, every module counts that it may stand for.
"""

import ast
import sys
import warnings
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from hashlib import blake2b
from importlib.util import find_spec, resolve_name
from itertools import accumulate
from pathlib import Path
from typing import NamedTuple

from flame.system.paths import is_library

SCRIPTS = ("__main__", "__mp_main__")
"""Names of the module that has the definitions of a script or a notebook."""
EXAMPLES = "flame.examples."
_OF_FLAME = [
    Path(__file__).absolute().parents[2] / name / "__init__.py" for name in ("flame", "parity")
]
_DOCUMENTED = (ast.Module, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)


@dataclass(frozen=True, slots=True)
class Module:
    """The source of a module. path: its `__file__`, beside which it may look for data.

    whole_digest: that of the original, if this is a copy that lacks a key.
    """

    name: str
    path: Path
    source: bytes
    whole_digest: str = ""

    @property
    def is_package(self) -> bool:
        return self.path.name == "__init__.py"

    @property
    def file(self) -> str:
        """Its path in the tree of imports, such as `my_pkg/models.py`."""
        stem = self.name.replace(".", "/")
        return f"{stem}/__init__.py" if self.is_package else f"{stem}.py"

    @property
    def digest(self) -> str:
        """A digest of its syntax tree, without comments, docstrings and layout."""
        return self.whole_digest or _read(self.source, self.package).digest

    @property
    def imports(self) -> frozenset[str]:
        """All names in its imports that may be modules."""
        syntax = _read(self.source, self.package)
        computed = (name for start in syntax.computed for name in _beginning_with(start, self))
        return syntax.imports.union(computed)

    @property
    def calls(self) -> frozenset[str]:
        """The names of the functions that it calls."""
        return _read(self.source, self.package).calls

    @property
    def package(self) -> str:
        return self.name if self.is_package else self.name.rpartition(".")[0]


Modules = Mapping[str, Module]


def short_digest(data: bytes) -> str:
    """Return twelve hex digits."""
    return blake2b(data, digest_size=6).hexdigest()


def with_parents(name: str) -> list[str]:
    """Return `a`, `a.b` and `a.b.c` for `a.b.c`."""
    return [*accumulate(name.split("."), "{}.{}".format)]


def read_modules(names: Iterable[str], plug_in: str = "") -> dict[str, Module]:
    """Read these modules and all that they import, as far as they are the user's.

    plug_in: a module whose package counts even if it is installed.
    """
    own_package = plug_in.partition(".")[0]
    found: dict[str, Module] = {}
    waiting, seen = [*names], set[str]()
    while waiting:
        for name in with_parents(waiting.pop()):
            if name in seen:
                continue
            seen.add(name)
            path = file_of(name) if is_users(name, own_package) else None
            if path is not None:
                with suppress(OSError):  # importing it will say so
                    found[name] = Module(name, path, path.read_bytes())
                    waiting += found[name].imports
    return dict(sorted(found.items()))


def is_users(name: str, own_package: str = "") -> bool:
    """Whether a module of that name would be the user's, as one of an editable install is."""
    package = name.partition(".")[0]
    if package in SCRIPTS:
        return False
    file, folders = _locate(package)
    if file in _OF_FLAME:
        return name.startswith(EXAMPLES)
    places = [file] if file else folders
    return package == own_package or any(not is_library(place) for place in places)


def is_own(definition: object) -> bool:
    """Whether a class or a function is of the user's script or modules."""
    return definition.__module__ in SCRIPTS or is_users(definition.__module__ or "builtins")


def file_of(name: str) -> Path | None:
    """Return the source file of a module; None if it has none."""
    file, _ = _locate(name)
    return file if file is not None and file.suffix == ".py" else None


def _locate(name: str) -> tuple[Path | None, list[Path]]:
    """Return the file of a module, and the folders of its submodules."""
    parent, _, last = name.rpartition(".")
    if (module := sys.modules.get(name)) is not None:
        attributes = getattr(module, "__dict__", {})
        return _absolute(attributes.get("__file__"), attributes.get("__path__"))
    if not parent:
        spec = find_spec(name) if name else None
        if spec is None:
            return None, []
        origin = spec.origin if spec.has_location else None
        return _absolute(origin, spec.submodule_search_locations)
    candidates = [folder / last for folder in _locate(parent)[1]]
    for candidate in candidates:
        if (candidate / "__init__.py").is_file():
            return candidate / "__init__.py", [candidate]
        if (file := candidate.with_name(f"{last}.py")).is_file():
            return file, []
    return None, [candidate for candidate in candidates if candidate.is_dir()]


def _absolute(file: str | None, folders: Iterable[str] | None) -> tuple[Path | None, list[Path]]:
    path = Path(file).absolute() if file else None
    return path, [Path(folder).absolute() for folder in folders or ()]


def _beginning_with(start: str, importer: Module) -> Iterator[str]:
    """Yield the modules whose names begin so. Without a package, those beside the importer."""
    package, _, stem = start.rpartition(".")
    if package and not is_users(package, importer.name.partition(".")[0]):
        return
    if not package:
        package = importer.name if importer.is_package else importer.name.rpartition(".")[0]
    folders = _locate(package)[1] if package else [importer.path.parent]
    for folder in folders:
        for file in _source_files(folder, stem):
            parts = file.relative_to(folder).with_suffix("").parts
            yield ".".join(filter(None, (package, *parts))).removesuffix(".__init__")


def _source_files(folder: Path, stem: str) -> Iterator[Path]:
    yield from folder.glob(f"{stem}*.py")
    for marker in folder.glob(f"{stem}*/__init__.py"):
        yield from _source_files(marker.parent, "")


class _Syntax(NamedTuple):
    """computed: what is known of the beginning of each name that is computed."""

    digest: str
    imports: frozenset[str]
    computed: frozenset[str]
    calls: frozenset[str]


def bare_tree(source: bytes | str) -> ast.Module:
    """Return a syntax tree without docstrings, unless the code may read them."""
    try:
        with warnings.catch_warnings(action="ignore"):  # Python gives them at the import
            tree = ast.parse(source)
    except SyntaxError, ValueError:  # importing it will say so
        return ast.Module([ast.Expr(ast.Constant(source))])
    for node in ast.walk(tree) if "__doc__" not in str(source) else ():
        if isinstance(node, _DOCUMENTED) and ast.get_docstring(node) is not None:
            node.body = node.body[1:]
    return tree


@lru_cache(maxsize=4096)
def _read(source: bytes, package: str) -> _Syntax:
    tree = bare_tree(source)
    calls = frozenset(_called(node) for node in ast.walk(tree) if isinstance(node, ast.Call))
    imports, computed = set[str](), set[str]()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            imports.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = absolute_name("." * node.level + (node.module or ""), package)
            imports.update([base], (f"{base}.{alias.name}" for alias in node.names))
            if node.names[0].name == "*":  # `__all__` may name submodules
                computed.add(f"{base}.")
        elif isinstance(node, ast.Call) and _is_import_call(node):
            start = _known_start(node.args[0])
            start = f"{package}." if start == "." else absolute_name(start, package)
            (imports if isinstance(node.args[0], ast.Constant) else computed).add(start)
    digest = short_digest(ascii(plain_tree(tree)).encode())
    return _Syntax(digest, frozenset(imports), frozenset(computed), calls)


def absolute_name(name: str, package: str) -> str:
    """Return the module that `from .x import y` stands for in a package; empty if none."""
    try:
        return resolve_name(name, package)
    except ImportError:  # importing it will say so
        return ""


def _called(call: ast.Call) -> str:
    return str(getattr(call.func, "attr", "") or getattr(call.func, "id", ""))


def _is_import_call(call: ast.Call) -> bool:
    return _called(call) in ("import_module", "__import__") and bool(call.args)


def _known_start(name: ast.expr) -> str:
    """Return the constant text with which an expression begins."""
    if isinstance(name, ast.JoinedStr) and name.values:
        return _known_start(name.values[0])
    if isinstance(name, ast.BinOp) and isinstance(name.op, ast.Add):
        return _known_start(name.left)
    return name.value if isinstance(name, ast.Constant) and isinstance(name.value, str) else ""


def plain_tree(node: object) -> object:
    """Like `ast.dump`, but the same in all versions of Python, which add empty fields."""
    if isinstance(node, list):
        return [*map(plain_tree, node)]
    if not isinstance(node, ast.AST):
        return node
    fields = {
        name: plain_tree(value)
        for name, value in ast.iter_fields(node)
        if value is not None and value != [] and name != "kind"
    }
    return type(node).__name__, sorted(fields.items())
