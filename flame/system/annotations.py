"""Reads signatures and annotations of users' code.

An annotation may name what is defined later, or imported only for type checkers. `inspect` and
`__annotations__` then raise NameError by default.
"""

import inspect
from annotationlib import Format, ForwardRef, call_evaluate_function, get_annotations
from functools import partial
from types import FunctionType
from typing import Any, TypeAliasType, get_args, get_origin

annotations_of = partial(get_annotations, format=Format.FORWARDREF)
signature = partial(inspect.signature, annotation_format=Format.FORWARDREF)


def value_of_alias(alias: TypeAliasType) -> Any:
    """Return what `type Name = ...` stands for; only its text, if it leads to itself."""
    if _leads_to(alias, value := evaluated(alias), {alias}):
        return ForwardRef(call_evaluate_function(alias.evaluate_value, Format.STRING))
    return value


def evaluated(alias: TypeAliasType) -> Any:
    """Return what it stands for, which may hold the alias again."""
    return call_evaluate_function(alias.evaluate_value, Format.FORWARDREF)


def _leads_to(alias: TypeAliasType, value: Any, seen: set[TypeAliasType]) -> bool:
    if type(value) is not TypeAliasType:
        parts = value if type(value) is list else (get_origin(value), *get_args(value))
        return any(_leads_to(alias, each, seen) for each in parts if each not in (None, value))
    if value in seen:
        return value is alias
    return _leads_to(alias, evaluated(value), seen | {value})


def with_quoted_annotations(function: Any) -> Any:
    """Return a copy of a function, which cloudpickle can take without evaluating annotations."""
    twin = FunctionType(
        function.__code__,
        function.__globals__,
        argdefs=function.__defaults__,
        closure=function.__closure__,
        kwdefaults=function.__kwdefaults__,
    )
    for name in ("__module__", "__name__", "__qualname__", "__doc__", "__dict__"):
        setattr(twin, name, getattr(function, name))
    twin.__annotations__ = get_annotations(function, format=Format.STRING)
    return twin
