"""Finds the modules that differ from a run's copies only in annotations which change no result.

Those of fields count, and those of a function whose decorator may read them. All count if any
module seems to read some. A module's digest has them, since stored fingerprints rest on it.
"""

import ast
import re
from copy import deepcopy
from functools import lru_cache

from flame.user_code.module_search import Modules, is_users, plain_tree
from flame.user_code.syntax_trees import Unannotated, parsed

_READERS = re.compile(
    rb"__annotat|get_annotations|type_hints|signature|argspec|\bjit\b|dispatch|validate_call"
    rb"|TypeAdapter|__doc__"
)


def reannotated(stored: Modules, now: Modules) -> dict[str, str]:
    """Return today's digest of each such module, by the stored one."""
    both = [(stored[name], it) for name, it in now.items() if name in stored]
    edited = [(old, new) for old, new in both if old.digest != new.digest]
    if not edited or any(_READERS.search(each.source) for two in both for each in two):
        return {}
    return {old.digest: new.digest for old, new in edited if _bare(old.source) == _bare(new.source)}


def have_one_code(stored: Modules, now: Modules) -> bool:
    """Whether a run has all of today's modules, apart from such annotations."""
    same = reannotated(stored, now)
    its = {name: same.get(module.digest, module.digest) for name, module in stored.items()}
    return all(its.get(name) == module.digest for name, module in now.items())


@lru_cache(256)
def _bare(source: bytes) -> object:
    """The imports of libraries that only these annotations need are left out too."""
    try:
        tree = deepcopy(parsed(source))
    except SyntaxError, ValueError:
        return source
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
    return plain_tree(tree)


def _names_in(tree: ast.AST) -> set[str]:
    return {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}
