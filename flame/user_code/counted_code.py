"""Finds the definitions in a user's modules that nothing uses, without executing any.

A module counts as a whole, except for the top-level functions, classes and literals that no counted
code names. The search goes by names alone, so any `draw` keeps every `draw`. All of the code counts
if it may compute a name, or if a run calls such a function after all (`inputs.recorder`).
"""

import ast
import re
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import lru_cache
from types import FunctionType, ModuleType
from typing import Any, NamedTuple

from flame.user_code.annotation_changes import bare_tree, reads_annotations
from flame.user_code.module_search import (
    Modules,
    absolute_name,
    is_users,
    plain_tree,
    short_digest,
    with_parents,
)
from flame.user_code.outside_values import ANY_WORD, PARSES, WITH_SETTINGS
from flame.user_code.syntax_trees import PLAIN_DECORATOR, node_of
from flame.user_code.value_digests import ANY, ValueDigest, is_of_script

ALIAS = "="
"""The end of a name that only gets another."""
_LOOKUPS = {
    *("globals", "__import__", "import_module", "getmodule", "locate", "resolve_name", "getdoc"),
    *("__globals__", "f_globals", "__subclasses__", "__init_subclass__", "__doc__", "getsource"),
    *("instantiate", "get_class", "get_object"),  # Hydra's, whose names stand in other files
}
_READERS = {
    PARSES: re.compile(r"\b(argv|parse_(known_)?(intermixed_)?args\w*)\b"),
    ANY_WORD: re.compile(r"\bargv\b"),
}
_WITHOUT_EFFECT = (
    *(ast.Constant, ast.Name, ast.Attribute, ast.Tuple, ast.List, ast.Set, ast.Dict),
    *(ast.UnaryOp, ast.BinOp, ast.unaryop, ast.operator, ast.expr_context),
)


class Statement(NamedTuple):
    """defines: the name that it binds, if it has no other effect.

    names: all that it names, such as `utils.penalty`. Those in a text begin with a dot.
    imports: pairs such as `("wb", "wandb")`.
    """

    defines: str = ""
    digest: str = ""
    names: frozenset[str] = frozenset()
    imports: frozenset[tuple[str, str]] = frozenset()

    @property
    def words(self) -> set[str]:
        return {word for name in self.names for word in name.split(".")}


class PlugInCode(NamedTuple):
    """The names of a plug-in's modules. For a script's class, also its digest and what it names."""

    modules: tuple[str, ...]
    digest: str = ""
    script: Statement = Statement()


class CountedCode(NamedTuple):
    """words: the parts of all names in it. imported: what it names through imports, in full."""

    digest: str
    words: set[str]
    imported: set[str]


def counted_code(plug_in: PlugInCode, modules: Modules, words: Iterable[str]) -> CountedCode:
    """words: what is named elsewhere, such as the plug-in's class."""
    own = {name: modules[name] for name in plug_in.modules}
    every = statements_of(own)
    waiting = [it for its in every.values() for it in its]
    found, counted = {*words} | plug_in.script.words, [plug_in.script]
    while True:
        while new := [it for it in waiting if is_named(it.defines, found)]:
            waiting = [it for it in waiting if not is_named(it.defines, found)]
            found.update(*(it.words for it in new))
            counted += new
        imported = _through_imports(counted, own)
        if ANY in found or not _may_compute_names(found, imported, own):
            break
        found.add(ANY)
    digests = {name: named(its, found) for name, its in every.items()}
    return CountedCode(short_digest(ascii([plug_in.digest, digests]).encode()), found, imported)


def named(statements: Iterable[Statement], words: set[str]) -> list[str]:
    """Return the digests of those that count."""
    return [each.digest for each in statements if is_named(each.defines, words)]


def is_named(name: str, words: set[str]) -> bool:
    return not name or name in words or ANY in words


def _through_imports(counted: list[Statement], modules: Modules) -> set[str]:
    """A name may reach an import through another module, as `utils.np.mean` does."""
    targets = defaultdict[str, set[str]](set)
    for name, target in (pair for it in counted for pair in it.imports):
        targets[name].add(target)
    for variables in (vars(sys.modules[name]) for name in modules if sys.modules.get(name)):
        for name, value in [*variables.items()]:  # such as `run = wandb.init()`
            if str(type(value).__module__).startswith(WITH_SETTINGS):
                targets[name].add(_whole_name(value))
            elif type(value) is ModuleType and value.__name__ in modules:
                is_submodule = value.__name__ == f"{variables['__name__']}.{name}"
                targets[name].update([] if is_submodule else [value.__name__])
    own = {part for name in modules for part in name.split(".")}
    own |= {name for name, its in targets.items() if its & modules.keys()}
    found = {*targets[ANY]}
    for parts in {(*name.split("."),) for it in counted for name in it.names}:
        for at, part in enumerate(parts):
            found.update(".".join([target, *parts[at + 1 :]]) for target in targets.get(part, ()))
            if part not in own:
                break
    return found


def _may_compute_names(words: set[str], imported: set[str], modules: Modules) -> bool:
    """Whether it looks names up, or passes a module on, as `getattr(models, name)` does."""
    own = {"sys.modules", *(parent for name in modules for parent in with_parents(name))}
    whole = (re.sub(r"\.(=|__(?!file|name).*)$", "", name) for name in imported)
    return bool(words & _LOOKUPS) or any(it in own or it.startswith("sys.modules.") for it in whole)


def statements_of(modules: Modules) -> dict[str, tuple[Statement, ...]]:
    is_annotated = reads_annotations(modules.values())
    return {name: _statements(it.source, it.package, is_annotated) for name, it in modules.items()}


@lru_cache(1024)
def _statements(source: bytes, package: str, is_annotated: bool) -> tuple[Statement, ...]:
    found = []
    for node in bare_tree(source, is_annotated).body:
        is_of_main = isinstance(node, ast.If) and ast.unparse(node.test) == "__name__ == '__main__'"
        names, imports = _named_in(getattr(node, "orelse", []) if is_of_main else [node], package)
        match node:
            case ast.Assign([ast.Name()], ast.Attribute() | ast.Name() as value):
                names = {f"{_dotted(value)}.{ALIAS}"} | names - {_dotted(value), _name_of(node)}
        is_plain = _has_no_effect(node) and not getattr(node, "decorator_list", None)
        name = _name_of(node)
        defines = name if is_plain and not name.startswith("__") else ""
        found.append(Statement(defines, _digest(node), frozenset([*names, f".{name}"]), imports))
    return (*found,)


def _digest(node: ast.AST) -> str:
    return short_digest(ascii(plain_tree(node)).encode())


def _name_of(node: ast.AST) -> str:
    match node:
        case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
            return name
        case ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name)):
            return name
    return ""


def _has_no_effect(node: ast.AST | None) -> bool:
    """Whether executing a statement only binds a name. A default or a class's body may do more."""
    match node:
        case ast.FunctionDef(name, arguments, _, decorators) if name != "__init_subclass__":
            is_plain = all(PLAIN_DECORATOR.fullmatch(ast.unparse(it)) for it in decorators)
            return is_plain and all(map(_has_no_effect, arguments.defaults + arguments.kw_defaults))
        case ast.ClassDef(_, bases, [], body, []):
            return all(map(_has_no_effect, bases + body))
        case ast.Assign([ast.Name()], part) | ast.AnnAssign(ast.Name(), _, part) | ast.Expr(part):
            return _has_no_effect(part)
        case None | ast.Pass():
            return True
    return all(isinstance(each, _WITHOUT_EFFECT) for each in ast.walk(node))


def _named_in(
    trees: Iterable[ast.AST], package: str
) -> tuple[set[str], frozenset[tuple[str, str]]]:
    names, imports, inner = set[str](), set[tuple[str, str]](), set[ast.AST]()
    for node in (each for tree in trees for each in ast.walk(tree)):
        match node:
            case ast.Name("eval" | "exec") | ast.Call(ast.Name("vars" | "locals" | "dir"), []):
                names.add(ANY)
            case ast.Name() if node not in inner:
                names.add(_dotted(node))
            case ast.Attribute(value) | ast.Subscript(value, ast.Constant(str())):
                names.update([] if node in inner else [_dotted(node)])
                inner.add(value)
            case ast.Constant(str(text)) if re.fullmatch(r"[\w.:]+", text):
                names.add(f".{text.replace(':', '.')}")
            case ast.Call(ast.Attribute(_, "add_argument"), given, keywords):
                names.update(_declared_flag(given, keywords))
            case ast.FunctionDef() | ast.Lambda():  # what an import has parsed is among the values
                read = " ".join(_dotted(it) for it in ast.walk(node) if isinstance(it, ast.expr))
                names.update(f".{word}" for word, its in _READERS.items() if its.search(read))
                names.add(f".{getattr(node, 'name', '')}")
            case ast.keyword("metaclass", value) if not _dotted(value).endswith("ABCMeta"):
                names.add(ANY)
            case ast.Import(aliases):
                tops = ((it.asname, it.name, it.name.partition(".")[0]) for it in aliases)
                imports.update((new, name) if new else (top, top) for new, name, top in tops)
            case ast.ImportFrom(module, aliases, level):
                base = absolute_name("." * level + (module or ""), package)
                imports.update((it.asname or it.name, f"{base}.{it.name}") for it in aliases)
                names.update(f".{it.name}" for it in aliases if it.asname)
    return names, frozenset(imports)


def _dotted(node: ast.AST) -> str:
    match node:
        case ast.Attribute(value, key) | ast.Subscript(value, ast.Constant(str(key))):
            return f"{_dotted(value)}.{key}"
    return str(getattr(node, "id", ""))


def _declared_flag(given: list[ast.expr], keywords: list[ast.keyword]) -> Iterator[str]:
    """Yield the flags as `named_arguments` takes them."""
    flags = [str(each.value) if isinstance(each, ast.Constant) else "" for each in given] or [""]
    first = next((flag for flag in flags if flag.startswith("--")), "")
    has_its_name = {"dest", None}.isdisjoint(each.arg for each in keywords)
    for flag in flags:
        is_known = flag.startswith("-") and "." not in flag
        yield f".{flag}{'!' * (flag != first or not has_its_name)}" if is_known else f".{ANY_WORD}"


def named_by_script(found: ValueDigest) -> Statement:
    """Return what a script's class names, as if it were one statement of a module."""
    names, imports, seen = set[str](), set[tuple[str, str]](), set[int]()
    for value in found.met:
        if isinstance(value, type | FunctionType):
            names.add(name := value.__qualname__)
            imports.add((name.partition(".")[0], f"{value.__module__}.{name.partition('.')[0]}"))
        if not (isinstance(value, FunctionType) and is_of_script(value)):
            continue
        node, variables = node_of(value.__code__), value.__globals__
        its, imported = _named_in([node] if node else [], variables.get("__package__") or "")
        names |= its if node else {ANY}
        imports |= imported
        for root in {name.partition(".")[0] for name in its} & variables.keys():
            imports.add((root, _whole_name(variables[root])))
            seen.add(id(variables[root]))
    held = (it for it in found.met if isinstance(it, ModuleType) and id(it) not in seen)
    names |= {ANY for module in held if is_users(module.__name__)}
    return Statement("", "", frozenset(names), frozenset(imports))


def _whole_name(value: Any) -> str:
    """Return the whole name of a module, or else of the value's class."""
    kind = type(value)
    return (
        str(value.__name__)
        if issubclass(kind, ModuleType)
        else f"{kind.__module__}.{kind.__name__}"
    )


# ---- Names an edit for the user.


def edited_definitions(before: Iterable[str | bytes], now: Iterable[str | bytes]) -> list[str]:
    """Name the functions, classes and variables that differ between two versions of some texts.

    An empty name stands for all other statements.
    """
    one, other = ({*_definitions(texts)} for texts in (before, now))
    return sorted({name for name, _ in one ^ other})


def _definitions(texts: Iterable[str | bytes]) -> Iterator[tuple[str, str]]:
    for node in (each for text in texts for each in bare_tree(text, False).body):
        name = _name_of(node)
        if isinstance(node, ast.ClassDef):
            yield from ((f"{name}.{_name_of(it)}".rstrip("."), _digest(it)) for it in node.body)
            yield name, _digest(ast.List([*node.bases, *node.decorator_list]))
        else:
            yield name, _digest(node)
