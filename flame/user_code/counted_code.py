"""What counts of a user's modules, and what a run may call in them. Nothing is executed.

A module counts as a whole, except for `FLAME_IGNORES` and for the plain functions whose names stand
nowhere else. All of it counts if any code may compute a name, or if a run calls such a function
after all (`inputs.recorder`).
"""

import ast
import re
import sys
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from functools import lru_cache
from pathlib import Path
from types import FunctionType
from typing import Any, NamedTuple

from flame.system.paths import is_library
from flame.user_code.module_search import Module, Modules, bare_tree, plain_tree, short_digest
from flame.user_code.secrets import IGNORES
from flame.user_code.secrets_in_source import script_and_imports
from flame.user_code.syntax_trees import node_of
from flame.user_code.value_digests import is_of_script

_COMPUTES_NAMES = re.compile(
    r"(?<!\.)(?<!def )\b(eval|exec|globals|locals)\("
    r"|\b(getattr|vars|dir)\((?!(self|args|torch|nn|F|np)\b)|(?<!self)(?<!args)\.__dict__"
    r"|\bsys\.modules|\b(__import__|import_module|getmembers|attrgetter|resolve_name|locate)\b"
    r"|\b(Fire|hydra\.utils|instantiate|get_method|__globals__|f_globals)\b"
)
_LITERALS = (ast.Constant, ast.Tuple, ast.List, ast.Dict, ast.UnaryOp, ast.unaryop, ast.Load)
WORD = re.compile(r"\w+")


class Statement(NamedTuple):
    """One at the top of a module. name: what it defines; empty if it is no definition.

    is_plain: it only binds that name, to a literal or to a function with literal defaults.
    """

    node: ast.stmt
    text: str
    digest: str
    name: str
    is_plain: bool

    @property
    def is_function(self) -> bool:
        return self.is_plain and isinstance(self.node, ast.FunctionDef)

    @property
    def is_code(self) -> bool:
        """Whether some of it may run after the import."""
        return any(isinstance(it, ast.FunctionDef | ast.Lambda) for it in ast.walk(self.node))


class PlugInCode(NamedTuple):
    """The names of its modules. Of a script's class also the digest, `text_of` it, and imports."""

    modules: tuple[str, ...]
    digest: str = ""
    text: str = ""
    imports: frozenset[str] = frozenset()


@lru_cache(1024)
def statements_of(source: bytes | str) -> tuple[Statement, ...]:
    nodes = (node for node in bare_tree(source).body if not _listed_by(node))
    return (*(Statement(it, ast.unparse(it), _digest(it), *_defined_by(it)) for it in nodes),)


def _digest(node: ast.AST) -> str:
    return short_digest(ascii(plain_tree(node)).encode())


def _defined_by(node: ast.AST) -> tuple[str, bool]:
    match node:
        case ast.FunctionDef(name, given, _, decorators):
            is_plain = not (decorators or name.startswith("__"))
            return name, is_plain and all(map(_is_literal, given.defaults + given.kw_defaults))
        case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, value):
            return name, _is_literal(value)
    return getattr(node, "name", ""), False


def _is_literal(node: ast.AST | None) -> bool:
    return node is None or all(isinstance(each, _LITERALS) for each in ast.walk(node))


def _listed_by(node: ast.stmt) -> list[str]:
    match node:
        case ast.Assign([ast.Name(name)], ast.List(items) | ast.Tuple(items) | ast.Set(items)):
            texts = [str(each.value) for each in items if isinstance(each, ast.Constant)]
            return texts if name == IGNORES and len(texts) == len(items) else []
    return []


def ignored_by(modules: Modules) -> set[str]:
    """Return the names that the sources list in `FLAME_IGNORES`."""
    trees = (bare_tree(it.source) for it in modules.values() if IGNORES.encode() in it.source)
    return {name for tree in trees for node in tree.body for name in _listed_by(node)}


def functions_of(module: Module) -> set[str]:
    """Return the whole names of its plain functions."""
    return {f"{module.name}.{it.name}" for it in statements_of(module.source) if it.is_function}


@lru_cache(4096)
def number_among_namesakes(name: str, line: int, source: bytes) -> int | None:
    """Tell which of some `def`s with one name it is, if there are several. Edits move its line."""
    tops = (it.node for it in statements_of(source) if it.name in ("", name.partition(".")[0]))
    nodes = (node for top in tops for node in ast.walk(top) if type(node) is ast.FunctionDef)
    ends = sorted(node.end_lineno or 0 for node in nodes if node.name == name.rpartition(".")[2])
    return sum(end < line for end in ends) if len(ends) > 1 else None


def unused_functions(modules: Modules, settings: str) -> list[str]:
    """The script counts too, since a function that it calls may seed or set up a library."""
    every = {**script_and_imports(), **modules}
    text = "\n".join([settings, *(it.source.decode(errors="replace") for it in every.values())])
    if not every["__main__"].source or _is_under_library() or _COMPUTES_NAMES.search(text):
        return []
    counts = Counter(WORD.findall(text))
    names = (name for module in modules.values() for name in functions_of(module))
    return sorted(name for name in names if counts[name.rpartition(".")[2]] == 1)


def _is_under_library() -> bool:
    """A worker of joblib or submitit has its own main program, and doesn't know the script."""
    main = vars(sys.modules["__main__"])
    return main.get("__package__") != "flame" and is_library(Path(main.get("__file__") or ""))


def counted_digests(module: Module, unused: Collection[str] = ()) -> list[str]:
    its = statements_of(module.source)
    return [each.digest for each in its if f"{module.name}.{each.name}" not in unused]


def have_one_code(stored: Modules, now: Modules) -> bool:
    """Whether a run has all of today's modules, apart from their lists `FLAME_IGNORES`."""
    return now.keys() <= stored.keys() and all(
        stored[name].digest == it.digest or counted_digests(stored[name]) == counted_digests(it)
        for name, it in now.items()
    )


# ---- What a run may call, which decides on its arguments and settings.


def text_of(values: Iterable[Any], variable: str = "") -> str:
    """Return the code of the script's functions among some objects, and the names of the others.

    variable: the whole name of the one that holds them. A function doesn't name itself.
    """
    lines = set[str]()
    for value in values:
        if type(value) is FunctionType and is_of_script(value):
            lines.add(ast.unparse(node) if (node := node_of(value.__code__)) else "globals()")
        if issubclass(type(value), type | FunctionType):
            lines.add(f"{value.__module__}.{value.__qualname__}")
        elif str(type(value).__module__).startswith(("wandb.", "absl.")):
            kind = f"{type(value).__module__}.{type(value).__name__}"
            lines.add(f"{variable.rpartition('.')[2]} = {kind}")
    return "\n".join(sorted(lines - {variable}))


def reached_code(sources: Iterable[str | bytes], start: Iterable[str] = ()) -> list[str]:
    """Return the statements that a run may use.

    The search goes by words alone, so any `draw` reaches every function `draw`.
    """
    every = [each for source in sources for each in statements_of(source)]
    waiting = [each for each in every if each.is_function]
    others = (each.text for each in every if not each.is_function)
    texts = [*start, *(text for text in others if not _is_out_of_reach(text))]
    while True:
        words = {*WORD.findall(text := "\n".join(texts))}
        is_open = _COMPUTES_NAMES.search(text)
        if not (new := [each for each in waiting if is_open or each.name in words]):
            return texts
        texts += (each.text for each in new)
        waiting = [each for each in waiting if each not in new]


def _is_out_of_reach(statement: str) -> bool:
    """An import uses no name, unless it gives that another. No run is the main program."""
    if statement.startswith("if __name__ == '__main__':"):
        return "\nel" not in statement
    return statement.startswith("import ") or (
        statement.startswith("from ") and " as " not in statement
    )


def quoted_in(source: str | bytes) -> Iterator[str]:
    """Yield its texts, with `*` for the computed parts."""
    for node in ast.walk(bare_tree(source)):
        if isinstance(node, ast.JoinedStr):
            yield "".join(str(it.value) if type(it) is ast.Constant else "*" for it in node.values)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.value


# ---- Names an edit for the user.


def edited_definitions(before: Iterable[str | bytes], now: Iterable[str | bytes]) -> list[str]:
    """Name the functions, classes and variables that differ between two versions of some texts.

    An empty name stands for all other statements.
    """
    one, other = ({*_definitions(texts)} for texts in (before, now))
    return sorted({name for name, _ in one ^ other})


def _definitions(texts: Iterable[str | bytes]) -> Iterator[tuple[str, str]]:
    for node, _, digest, name, _ in (each for text in texts for each in statements_of(text)):
        if isinstance(node, ast.ClassDef):
            members = ((_defined_by(it)[0], _digest(it)) for it in node.body)
            yield from ((f"{name}.{member}".rstrip("."), its) for member, its in members)
            yield name, _digest(ast.List([*node.bases, *node.decorator_list]))
        else:
            yield name, digest
