"""Finds the modules that differ from a run's copies only in annotations which change no result.

Those of fields count, and those of a function whose decorator may read them. All count if any
module seems to read some. A module's digest has them, since stored fingerprints rest on it. The
list `FLAME_IGNORES` is left out too.
"""

import ast
import re
import warnings
from collections.abc import Iterable
from functools import lru_cache

from flame.user_code.module_search import Module, Modules, is_users, plain_tree
from flame.user_code.secrets import IGNORES
from flame.user_code.syntax_trees import Unannotated, parsed

_READERS = re.compile(
    rb"__annotat|get_annotations|type_hints|signature|argspec|\bjit\b|dispatch|validate_call"
    rb"|TypeAdapter|__doc__"
)


def reannotated(stored: Modules, now: Modules) -> dict[str, str]:
    """Return today's digest of each such module, by the stored one."""
    both = [(stored[name], it) for name, it in now.items() if name in stored]
    edited = [(old, new) for old, new in both if old.digest != new.digest]
    is_read = bool(edited) and reads_annotations(each for two in both for each in two)

    def bare(module: Module) -> object:
        return plain_tree(bare_tree(module.source, is_read))

    return {old.digest: new.digest for old, new in edited if bare(old) == bare(new)}


def reads_annotations(modules: Iterable[Module]) -> bool:
    return any(_READERS.search(module.source) for module in modules)


def have_one_code(stored: Modules, now: Modules) -> bool:
    """Whether a run has all of today's modules, apart from such annotations."""
    same = reannotated(stored, now)
    its = {name: same.get(module.digest, module.digest) for name, module in stored.items()}
    return all(its.get(name) == module.digest for name, module in now.items())


@lru_cache(256)
def bare_tree(source: str | bytes, is_annotated: bool) -> ast.Module:
    """The imports of libraries that only the annotations need are left out with them."""
    try:
        with warnings.catch_warnings(action="ignore"):  # Python has given them already
            tree = ast.parse(source)
    except SyntaxError, ValueError:  # importing it will say so
        return ast.Module([ast.Expr(ast.Constant(source))])
    tree.body = [node for node in tree.body if not _listed_by(node)]
    if is_annotated:
        return tree
    names = _names_in(tree)
    Unannotated().visit(tree)
    unused = names - _names_in(tree)
    for node in [*tree.body]:
        if isinstance(node, ast.Import | ast.ImportFrom) and not getattr(node, "level", 0):
            node.names = [
                each
                for each in node.names
                if (each.asname or each.name) not in unused
                or is_users(getattr(node, "module", each.name))
            ]
            if not node.names:
                tree.body.remove(node)
    return tree


def ignored_by(modules: Modules) -> set[str]:
    """Return the names that the sources list in `FLAME_IGNORES`."""
    lists = (parsed(it.source) for it in modules.values() if IGNORES.encode() in it.source)
    return {name for tree in lists for node in tree.body for name in _listed_by(node)}


def _listed_by(node: ast.stmt) -> list[str]:
    match node:
        case ast.Assign([ast.Name(name)], ast.List(items) | ast.Tuple(items) | ast.Set(items)):
            texts = [str(each.value) for each in items if isinstance(each, ast.Constant)]
            return texts if name == IGNORES and len(texts) == len(items) else []
    return []


def _names_in(tree: ast.AST) -> set[str]:
    return {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}
