"""Warns when a new import of an edited module discards what a notebook sets."""

import sys
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from flame.system import first_import
from flame.system.warning import warn_user
from flame.user_code.modules import Modules
from flame.user_code.secrets import Secrets
from flame.user_code.value_texts import ValueTexts
from flame.user_code.values import Texts, ValuesWarning, changed_names, named, texts_of

REMEDY = "repeat your `from ... import` lines, which gave the old objects, and set the values again"
_DETACHED: dict[str, tuple[Any, Texts]] = {}
"""Each object of the notebook that its module no longer has, with its texts at that time."""


def warn_of_lost_values(modules: Modules, before: Mapping[str, Texts]) -> None:
    for name, texts in before.items():
        if lost := [f"{name}.{each}" for each in changed_names(texts, texts_of(modules[name]))]:
            order = f"; import flame before `{name}`" if name in first_import.MODULES else ""
            warn_user(
                f"`{modules[name].file}` was imported again, since your code may have been edited,"
                f" and that has changed {named(lost)}; if you had set any, {REMEDY}{order}",
                ValuesWarning,
            )


def held_by_notebook(modules: Collection[str]) -> set[str]:
    """Name the notebook's variables that are objects of these modules."""
    ids = {id(value) for module in modules for value in _variables(module).values()}
    return {name for name, value in _variables().items() if id(value) in ids}


def watch_detached(held: set[str], modules: Collection[str]) -> None:
    for name in held - held_by_notebook(modules):
        _DETACHED[name] = _variables()[name], _texts(name)


def warn_of_detached() -> None:
    for name, (old, texts) in [*_DETACHED.items()]:
        if name not in _variables() or _variables()[name] is not old:
            del _DETACHED[name]
        elif changed := changed_names(texts, _texts(name)):
            what = f"your modules don't see the change of {named(changed)}"
            warn_user(f"{what}, since they were imported again; {REMEDY}", ValuesWarning)


def _variables(module: str = "__main__") -> dict[str, Any]:
    return _public(sys.modules.get(module))


def _public(owner: Any) -> dict[str, Any]:
    return {name: each for name, each in getattr(owner, "__dict__", {}).items() if name[:1] != "_"}


def _texts(name: str) -> Texts:
    value = _variables()[name]
    value = _public(value) if isinstance(value, type) else value
    return ValueTexts("__main__", name, value, Path.cwd(), Secrets(listed=())).texts
