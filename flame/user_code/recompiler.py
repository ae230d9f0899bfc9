"""Gives the classes that another Python has stored this Python's bytecode.

The stored text of the script is compiled, but not run. Each stored function takes its code from
there, and keeps its stored variables. A decorator's wrapper takes its code from today's library.
What pydantic, `dataclass` or `namedtuple` had derived from a class, they derive again.
"""

import builtins
import dataclasses
from collections import namedtuple
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache, partial
from importlib import import_module
from inspect import CO_GENERATOR, getsource, signature, unwrap
from pathlib import PureWindowsPath
from types import CodeType, FunctionType
from typing import Any, NamedTuple

from flame.user_code.module_search import SCRIPTS
from flame.user_code.syntax_trees import codes_in

_GENERATORS = ("pydantic.", "dataclasses.", "collections.", "namedtuple_", "typing.")
_DERIVED = (
    *("__pydantic_fields__", "__pydantic_decorators__", "__pydantic_core_schema__"),
    *("__pydantic_validator__", "__pydantic_serializer__", "__pydantic_complete__"),
    *("__pydantic_setattr_handlers__", "__signature__", "model_fields", "model_computed_fields"),
)
_FIELD_OPTIONS = (
    *("default", "default_factory", "init", "repr", "hash", "compare", "metadata", "kw_only"),
)


class StoredCode(NamedTuple):
    """What tells the function to which the bytecode of another Python belongs."""

    file: str
    name: str
    qualname: str
    line: int
    positions: bytes
    free: tuple[str, ...]
    flags: int

    @classmethod
    def of(cls, file: str, arguments: tuple[Any, ...]) -> "StoredCode":
        """arguments: those of `CodeType`, which are the same since Python 3.11."""
        name, qualname, line, positions, _, free = arguments[11:17]
        return cls(file, name, qualname, line, positions, tuple(free), arguments[5])

    def overlap(self, code: CodeType) -> float:
        """Return the share of the places in the source that both have instructions for."""
        reader = code.replace(co_linetable=self.positions, co_firstlineno=self.line)
        stored, found = {*reader.co_positions()}, {*code.co_positions()}
        return len(stored & found) / len(stored | found)


class _Discarded:
    """Stands for what is derived again."""

    def __init__(self, *_: Any) -> None: ...


class Recompiler:
    """Takes part in the loading of one pickle. texts: the stored ones, by file."""

    def __init__(self, texts: Mapping[str, str]) -> None:
        self._texts = texts
        self._classes: dict[type, dict[str, Any]] = {}

    def replacement(self, module: str, name: str, find: Callable[[], Any]) -> Any:
        """Return what stands for a name in the pickle. find: returns what it usually is."""
        match module.partition(".")[0], name:
            case "flame", "_code_in_file":
                return StoredCode.of
            case "cloudpickle", "_builtin_type":  # release 0.4 stored code without its file
                return lambda kind: _without_file if kind == "CodeType" else find()(kind)
            case "cloudpickle", "_make_function":
                return partial(self._function, find())
            case "cloudpickle", "_class_setstate":
                return partial(self._fill, find())
            case "pydantic_core", "SchemaValidator" | "SchemaSerializer":
                return _Discarded
            case "builtins", "frozendict":  # before Python 3.15, `dataclass` has dicts there
                return getattr(builtins, name, dict)
            case "dataclasses", "_AutoDocstring":  # of Python 3.15
                return _Discarded
        return find()

    def finish(self) -> None:
        """Complete the classes, once all have their members."""
        for kind in sorted(self._classes, key=lambda each: (_is_model(each), len(each.__mro__))):
            if _is_model(kind):
                _rebuild_model(kind, self._classes)
            elif (twin := _twin(kind)) is not None:
                for name, member in vars(twin).items():
                    if name == "__dataclass_fields__":  # each Python gives a field other slots
                        vars(kind)[name].update(member)
                    elif name == "__dataclass_params__" or is_generated(vars(kind).get(name)):
                        setattr(kind, name, member)

    def _fill(self, fill: Callable[..., Any], kind: type, state: Any) -> Any:
        members, slots = state
        self._classes[kind] = members
        if _is_model(kind):
            members = {name: each for name, each in members.items() if name not in _DERIVED}
        return fill(kind, (members, slots))

    def _function(
        self, make: Callable[..., Any], stored: StoredCode, variables: dict[str, Any], *rest: Any
    ) -> Any:
        code = self._of_script(stored) or _of_library(stored, variables) or _failing(stored)
        return make(code, variables, *rest)

    def _of_script(self, stored: StoredCode) -> CodeType | None:
        name, texts = PureWindowsPath(stored.file).name, self._texts
        moved = [file for file in texts if name in ("", PureWindowsPath(file).name)]
        codes = (
            code
            for file in ([stored.file] if stored.file in texts else moved)
            for code in _codes_in(texts[file], stored.file or file)
        )
        wanted = stored.name, stored.line, stored.free
        found = [it for it in codes if (it.co_name, it.co_firstlineno, it.co_freevars) == wanted]
        return max(found, key=stored.overlap, default=None)  # lambdas may share a line


class MissingDefault:
    """Loads as `dataclasses.MISSING`, whose copy would pass for a default."""

    def __new__(cls) -> Any:
        return dataclasses.MISSING


def is_generated(member: Any) -> bool:
    """Whether pydantic, `dataclass` or `namedtuple` has made a method from the class's fields."""
    if not isinstance(member, FunctionType | staticmethod | classmethod):
        return False
    function = unwrap(member if isinstance(member, FunctionType) else member.__func__)
    if not isinstance(function, FunctionType):
        return False
    is_of_dataclass = function.__code__.co_qualname.startswith("__create_fn__")
    return is_of_dataclass or f"{function.__globals__.get('__name__')}.".startswith(_GENERATORS)


_codes_in = cache(codes_in)


def _without_file(*arguments: Any) -> StoredCode:
    return StoredCode.of("", arguments)


def _of_library(stored: StoredCode, variables: dict[str, Any]) -> CodeType | None:
    if (name := variables.get("__name__", SCRIPTS[0])) in SCRIPTS:
        return None
    with suppress(ImportError, OSError, TypeError):
        module = import_module(name)
        codes = _codes_in(getsource(module), module.__file__ or name)
        alike = [it for it in codes if it.co_freevars == stored.free]
        alike = [it for it in alike if not (it.co_flags ^ stored.flags) & CO_GENERATOR]
        named = [it for it in alike if it.co_qualname == stored.qualname]
        if not named and stored.free and len(alike) == 1:  # torch renames its wrappers
            named = alike
        if named:
            variables |= vars(module)  # today's code may use other names
            return named[0]
    return None


def _failing(stored: StoredCode) -> CodeType:
    """Most such functions are derived again, or never called."""
    what = f"`{stored.qualname}` was stored as bytecode of another Python, without its source"
    names = ", ".join(stored.free)
    text = f"def outer({names}):\n def inner(*_, **__): [{names}]; raise RuntimeError({what!r})"
    return codes_in(text, "<no source>")[1].replace(co_qualname=stored.qualname)


def _is_model(kind: type) -> bool:
    return hasattr(kind, "model_rebuild")


def _rebuild_model(kind: Any, stored: Mapping[type, dict[str, Any]]) -> None:
    """What it inherits from flame is today's, and what the script declares is as it was stored."""
    members = stored[kind]
    own = [stored[base] for base in kind.__mro__ if base in stored]
    declared = {name for each in own for name in (*each, *each.get("__annotations__", ()))}
    fields = members.get("__pydantic_fields__") or members["model_fields"]
    kind.__pydantic_fields__ |= {name: each for name, each in fields.items() if name in declared}
    for group in dataclasses.fields(decorators := members["__pydantic_decorators__"]):
        its = getattr(decorators, group.name).items()
        mine = {name: each for name, each in its if name in declared}
        getattr(kind.__pydantic_decorators__, group.name).update(mine)
    kind.model_rebuild(force=True)


def _twin(kind: Any) -> type | None:
    """Return a new dataclass or named tuple with the fields of a stored one."""
    if issubclass(kind, tuple) and "_fields" in vars(kind):
        defaults = kind._field_defaults.values()
        return namedtuple(kind.__name__, kind._fields, rename=True, defaults=defaults)
    if "__dataclass_params__" not in vars(kind):
        return None
    fields = [
        (name, each.type, dataclasses.field(**{key: getattr(each, key) for key in _FIELD_OPTIONS}))
        for name, each in kind.__dataclass_fields__.items()
        if each._field_type.name != "_FIELD_CLASSVAR"
    ]
    chosen, known = kind.__dataclass_params__, signature(dataclasses.make_dataclass).parameters
    options = {name: getattr(chosen, name) for name in known if hasattr(chosen, name)}
    hook = {name: getattr(kind, name) for name in ["__post_init__"] if hasattr(kind, name)}
    return dataclasses.make_dataclass(kind.__name__, fields, namespace=hook, **options)
