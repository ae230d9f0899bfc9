"""Finds out which attributes the code of some classes reads, without executing it.

It reads bytecode, which a class of a notebook has too. The code of a class is that of its
functions, and of the functions of their module that these name.
"""

import dis
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cached_property, partial, partialmethod
from types import CodeType, FunctionType
from typing import Any

from pydantic import BaseModel

from flame.user_code.syntax_trees import nested_codes

BY_STRING = {"getattr", "hasattr", "attrgetter", "methodcaller", "model_dump"}
OF_ALL_FIELDS = {"model_dump", "model_dump_json", "dict", "__dict__", "vars"}
OF_LIBRARIES = {*dir(dict), "eval", "step", "train"}
"""Names that most programs read of their dicts, modules and optimizers."""


class UsedNames:
    """reads_all_fields: whether the code hands on all settings, as `self.model_dump()` does."""

    def __init__(self, classes: Iterable[type]) -> None:
        self.reads_all_fields = False
        self._names, self._starts, self._seen = set[str](), set[str](), set[FunctionType]()
        for kind in classes:
            members = vars(kind)
            for name, member in members.items():
                # pydantic gives each class a hash of all its settings.
                for function in _functions_in(member) if name != "__hash__" else ():
                    self._add(function)
                    # As after `fit = blend`, or in a dict of rules.
                    if function.__name__ != name and function.__name__ in members:
                        self._names.add(function.__name__)
            if issubclass(kind, BaseModel):
                declared: list[Any] = [*(kind.model_fields | kind.__private_attributes__).values()]
                defaults = [(each.default, each.default_factory) for each in declared]
                for function in _functions_in(defaults):
                    self._add(function)
                    self._names.add(function.__name__)

    def __contains__(self, name: str) -> bool:
        return name in self._names or name.startswith((*self._starts,))

    def _add(self, function: FunctionType) -> None:
        if function in self._seen:
            return
        self._seen.add(function)
        first = function.__code__
        itself = {"self", "cls", *first.co_varnames[: min(1, first.co_argcount)]}
        for code in (first, *nested_codes(first)):
            self._read(code, itself)
            for name in code.co_names:
                for other in _functions_in(function.__globals__.get(name)):
                    if other.__globals__ is function.__globals__:
                        self._add(other)

    def _read(self, code: CodeType, itself: set[str]) -> None:
        steps = [step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG"]
        for before, step, after in zip(steps, steps[1:], steps[2:], strict=False):
            is_of_itself = not itself.isdisjoint(_variables(before)[-1:])
            if step.opname in ("LOAD_ATTR", "LOAD_SUPER_ATTR"):
                if is_of_itself or step.argval not in OF_LIBRARIES:
                    self._names.add(step.argval)
                self.reads_all_fields |= is_of_itself and step.argval in OF_ALL_FIELDS
            elif step.opname == "GET_ITER":
                self.reads_all_fields |= is_of_itself
            elif before.opname == "LOAD_GLOBAL" and not itself.isdisjoint(_variables(step)[:1]):
                self.reads_all_fields |= before.argval in OF_ALL_FIELDS
                if before.argval in ("getattr", "dir", "getmembers"):  # a name may be computed
                    is_text = after.opname == "LOAD_CONST" and len(_variables(step)) == 1
                    self._starts.add(str(after.argval) if is_text else "")
        if not BY_STRING.isdisjoint(code.co_names):
            texts = (each for each in code.co_consts if isinstance(each, str))
            self._names.update(*(text.split(".") for text in texts))


def _variables(step: dis.Instruction) -> tuple[str, ...]:
    """Return those that an instruction loads. One may store a variable and load another."""
    if "LOAD_FAST" not in step.opname and step.opname != "LOAD_DEREF":
        return ()
    names = step.argval if isinstance(step.argval, tuple) else (step.argval,)
    return names[step.opname.startswith("STORE") :]


def _functions_in(value: Any, depth: int = 4) -> Iterator[FunctionType]:
    """Yield a function, those behind its decorators, or those in a small collection."""
    kind, parts = type(value), list[Any]()
    if kind is FunctionType:
        yield value
        parts = [vars(value).get("__wrapped__"), *_in_closure(value)]
    elif kind is property:
        parts = [value.fget, value.fset]
    elif kind in (cached_property, partial, partialmethod):
        parts = [value.func]
    elif kind in (staticmethod, classmethod) or hasattr(kind, "cache_clear"):
        parts = [value.__wrapped__]
    elif kind in (dict, list, tuple) and len(value) < 100:
        parts = [*(value.values() if kind is dict else value)]
    for part in parts if depth else ():
        yield from _functions_in(part, depth - 1)


def _in_closure(function: FunctionType) -> Iterator[Any]:
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # it is empty
            yield cell.cell_contents
