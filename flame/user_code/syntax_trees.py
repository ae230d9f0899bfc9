"""The syntax tree of a function, which is the same under every Python and in every layout.

A file may have been edited since Python read it. So a text counts only if it compiles to the very
code that runs.
"""

import __future__

import ast
import linecache
import re
import warnings
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from copy import deepcopy
from functools import lru_cache
from importlib.util import decode_source
from pathlib import Path
from types import CodeType

from flame.system import import_snapshot
from flame.user_code.module_search import plain_tree

Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda
_PLAIN_DECORATOR = re.compile(
    r"(\w+\.)*(staticmethod|classmethod|(cached_)?property|setter|(lru_)?cache|contextmanager"
    r"|abstractmethod|override|no_grad|inference_mode)(\(.*\))?"
)
_STORED = defaultdict[str, set[str]](set)
_FOUND: dict[CodeType, tuple[str, tuple[str, ...]]] = {}


def note_texts(texts: Mapping[str, str]) -> None:
    """Take the texts that a run has stored of some files."""
    for file, text in texts.items():
        _STORED[file].add(text)


def source_of(code: CodeType) -> str | None:
    """Return the text of the file or the cell from which a function was compiled."""
    return next((text for text in _texts_of(code.co_filename) if _gives(text, code)), None)


def syntax_of(code: CodeType) -> tuple[str, tuple[str, ...]] | None:
    """Return the tree as a text, and apart from it its strings, which may be paths or keys."""
    if code not in _FOUND and (node := node_of(code)) is not None:
        _FOUND[code] = _described(node)
    return _FOUND.get(code)


def node_of(code: CodeType) -> Function | None:
    """Of nested lambdas, the outer one comes first."""
    return next((it for it in _functions_in(source_of(code) or "") if _is_node_of(code, it)), None)


def codes_in(text: str, file: str = "", flags: int = 0) -> list[CodeType]:
    """Compile a text without running it, and return the code of its functions and classes."""
    return [*nested_codes(_compiled(parsed(text), file, flags))]


def nested_codes(code: CodeType) -> Iterator[CodeType]:
    for each in code.co_consts:
        if isinstance(each, CodeType):
            yield each
            yield from nested_codes(each)


def _texts_of(file: str) -> Iterator[str]:
    yield "".join(linecache.getlines(file))
    yield from _STORED.get(file, ())
    with suppress(OSError, SyntaxError, ValueError):
        yield decode_source(import_snapshot.SCRIPT)
        yield decode_source(Path(file).read_bytes())


def _gives(text: str, code: CodeType) -> bool:
    flags = code.co_flags & __future__.annotations.compiler_flag
    return any(code in _codes(text, flags, is_cell) for is_cell in (False, True))


@lru_cache(256)
def _codes(text: str, flags: int, is_cell: bool) -> frozenset[CodeType]:
    """A notebook compiles each statement alone, which gives other bytecode."""
    try:
        body = parsed(text).body
        parts = [[each] for each in body] if is_cell else [body]
        modules = [_compiled(ast.Module(part, []), "", flags) for part in parts]
    except SyntaxError, ValueError:
        return frozenset()
    return frozenset(code for module in modules for code in nested_codes(module))


@lru_cache(256)
def parsed(text: str | bytes) -> ast.Module:
    """Its callers share the tree, so change only a copy."""
    with warnings.catch_warnings(action="ignore"):  # Python has given them already
        return ast.parse(text)


def _compiled(tree: ast.Module, file: str, flags: int) -> CodeType:
    flags |= ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
    with warnings.catch_warnings(action="ignore"):
        code: CodeType = compile(tree, file, "exec", flags, dont_inherit=True)
    return code


@lru_cache(256)
def _functions_in(text: str) -> list[Function]:
    return [node for node in ast.walk(parsed(text)) if isinstance(node, Function)]


def _is_node_of(code: CodeType, node: Function) -> bool:
    first = min(each.lineno for each in (node, *getattr(node, "decorator_list", ())))
    if (first, getattr(node, "name", "<lambda>")) != (code.co_firstlineno, code.co_name):
        return False
    if not isinstance(body := node.body, ast.expr):
        return True
    span = body.lineno, body.end_lineno, body.col_offset, body.end_col_offset
    return span in code.co_positions()  # several lambdas may share a line


def _described(function: Function) -> tuple[str, tuple[str, ...]]:
    """The function's object has its defaults and decorators as values, so they are left out."""
    function, bare = deepcopy(function), _Bare()
    function.args.defaults, function.args.kw_defaults = [], []
    vars(function).pop("decorator_list", None)
    return ascii(plain_tree(bare.visit(function))), (*bare.strings,)


class _Bare(ast.NodeTransformer):
    """Removes docstrings and annotations, but for those that a class or a decorator may read.

    It also moves strings into `strings`.
    """

    def __init__(self) -> None:
        self.strings: list[str] = []
        self._is_in_class = self._is_decorated = False

    def visit(self, node: ast.AST) -> ast.AST | None:
        outer = self._is_in_class, self._is_decorated
        match node:
            case ast.Expr(ast.Constant(str())):
                return None
            case ast.AnnAssign(target, _, ast.expr() as value) if not self._is_in_class:
                node = ast.Assign([target], value)
            case ast.ClassDef():
                self._is_in_class = True
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                decorators = map(ast.unparse, getattr(node, "decorator_list", ()))
                self._is_decorated = not all(map(_PLAIN_DECORATOR.fullmatch, decorators))
                self._is_in_class = False
                node.returns = node.returns if self._is_decorated else None
            case ast.arg() if not self._is_decorated:
                node.annotation = None
        found: ast.AST = super().visit(node)
        self._is_in_class, self._is_decorated = outer
        return found

    def visit_Constant(self, node: ast.Constant) -> ast.AST:
        if not isinstance(node.value, str):
            return node
        self.strings.append(node.value)
        return ast.Constant("")
