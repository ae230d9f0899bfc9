"""Rules for the source code. Most of them check a syntax tree and yield (line, what is wrong).

- `purity` is for state machines and policies. It forbids clocks, random generators, IO, and
  iteration in an order that depends on a hash.
- `world_free` is for the code that both worlds run. It forbids asking whether a run is simulated or
  real, and naming either world.
- `undocumented` is for modules and public names, which need a docstring.
"""

import ast
from collections.abc import Iterator, Mapping
from functools import cached_property
from inspect import getdoc, isclass
from types import FunctionType
from typing import Any

Fault = tuple[int, str]

MODULES = {
    "time",
    "datetime",
    "random",
    "threading",
    "asyncio",
    "socket",
    "os",
    "uuid",
    "secrets",
    "subprocess",
    "multiprocessing",
    "logging",
}
CALLS = {"open", "print", "hash", "id", "input", "eval", "exec", "globals"}
FILE_ACCESS = {"read_text", "read_bytes", "write_text", "write_bytes"}
TORCH_DRAWS = ("rand", "normal", "bernoulli", "multinomial")
KEYED = {"Generator", "Philox", "PCG64DXSM"}
"""All of `np.random` that is made from a key or a seed, and has no global state."""
WALKS = {"list", "tuple", "enumerate", "iter", "next", "zip", "map", "filter", "sum", "dict"}
WORLD_FLAGS = {"simulated", "is_sim", "is_real"}


def purity(tree: ast.Module) -> Iterator[Fault]:
    """Yield forbidden imports and calls, and iterations over a set."""
    sets = set(_names_of_sets(tree))
    for node in ast.walk(tree):
        match node:
            case ast.Import(names=names):
                yield from (
                    (node.lineno, f"import {each.name}")
                    for each in names
                    if each.name.split(".")[0] in MODULES
                )
            case ast.ImportFrom(module=str(module), level=0) if module.split(".")[0] in MODULES:
                yield node.lineno, f"from {module} import"
            case ast.Call(func=ast.Name(id=name)) if name in CALLS:
                yield node.lineno, f"{name}()"
            case (
                ast.keyword(arg="key", value=ast.Name(id=name))
                | ast.Call(func=ast.Name(id="map"), args=[ast.Name(id=name), *_])
            ) if name in CALLS:
                yield node.lineno, f"{name}()"
            case ast.Attribute(attr=name) if name in FILE_ACCESS:
                yield node.lineno, f"{name}()"
            case ast.Call(func=ast.Attribute(value=ast.Name(id="torch"), attr=name)) if (
                name.startswith(TORCH_DRAWS) and not _has_generator(node)
            ):
                yield node.lineno, f"torch.{name} without a generator"
            case ast.Attribute(value=ast.Attribute(attr="random"), attr=name) if name not in KEYED:
                yield node.lineno, f"random.{name}"
            case (
                ast.For(iter=walked) | ast.comprehension(iter=walked) | ast.Starred(value=walked)
            ) if _is_set(walked, sets):
                yield walked.lineno, "iteration over a set"
            case ast.Call(func=ast.Name(id=name), args=args) if name in WALKS and any(
                _is_set(each, sets) for each in args
            ):
                yield node.lineno, f"{name}() of a set"
            case ast.Call(func=ast.Attribute(attr="join" | "extend"), args=[walked]) if _is_set(
                walked, sets
            ):
                yield node.lineno, "join or extend by a set"


def _has_generator(call: ast.Call) -> bool:
    return any(keyword.arg == "generator" for keyword in call.keywords)


def _names_of_sets(tree: ast.Module) -> Iterator[str]:
    """Return names and attributes that are annotated as sets, or assigned one."""
    for node in ast.walk(tree):
        match node:
            case ast.AnnAssign(target=target, annotation=kind) if _says_set(kind):
                yield ast.unparse(target)
            case ast.arg(arg=name, annotation=ast.expr() as kind) if _says_set(kind):
                yield name
            case ast.Assign(targets=targets, value=value) if _is_set(value, set()):
                yield from (ast.unparse(target) for target in targets)


def _says_set(kind: ast.expr) -> bool:
    return ast.unparse(kind).split("[")[0] in ("set", "frozenset")


def _is_set(node: ast.expr, sets: set[str]) -> bool:
    match node:
        case ast.Set() | ast.SetComp() | ast.Call(func=ast.Name(id="set" | "frozenset")):
            return True
        case ast.BinOp(
            left=left, op=ast.Sub() | ast.BitAnd() | ast.BitOr() | ast.BitXor(), right=right
        ):
            return any(_is_set(side, sets) or _is_keys(side) for side in (left, right))
        case ast.Name() | ast.Attribute():
            return ast.unparse(node) in sets
    return False


def _is_keys(node: ast.expr) -> bool:
    return (
        isinstance(node, ast.Call)
        and isinstance(node.func, ast.Attribute)
        and node.func.attr in ("keys", "items")
    )


def world_free(tree: ast.Module) -> Iterator[Fault]:
    """Yield what reads the kind of world, names one, or is a flag for one."""
    for node in ast.walk(tree):
        match node:
            case (
                ast.Name(id=name)
                | ast.Attribute(attr=name)
                | ast.arg(arg=name)
                | ast.keyword(arg=name)
            ) if name in WORLD_FLAGS:
                yield node.lineno, name
            case ast.Attribute(attr="kind") if ast.unparse(node.value).endswith("world"):
                yield node.lineno, "world.kind"
            case ast.Constant(value=str(text)) if text.strip("_") in ("sim", "real"):
                yield node.lineno, repr(text)


def undocumented(public: Mapping[str, Any]) -> Iterator[str]:
    """Yield public names, and public methods and properties, without a docstring.

    An override needs none if the original has one.
    """
    for name, thing in public.items():
        if not getdoc(thing):
            yield name
        if isclass(thing):
            yield from (
                f"{name}.{part}"
                for part, member in vars(thing).items()
                if not part.startswith("_")
                and isinstance(member, FunctionType | classmethod | property | cached_property)
                and not getdoc(getattr(thing, part))
            )
