"""Finds a valid value of a setting, for the message on a wrong one."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from typing import Any, Literal, get_args, get_origin

import yaml
from pydantic import BaseModel, TypeAdapter

from flame.errors import ConfigError
from flame.policies.setting_index import Model, meanings_of, tags_of

PLAIN: dict[Any, tuple[Any, ...]] = {int: (10, 1), float: (0.5, 10), bool: (True,)}


def examples_of(model: Model, name: str) -> Iterator[Any]:
    """Yield valid values of a setting: its docstring's, its default, then simple ones."""
    field = model.model_fields[name]
    quoted = re.findall(r"such as `(.*?)`", meanings_of(model).get(name, ""))
    default = [field.default] if field.default and isinstance(field.default, str | float) else []
    # A user's class may have any docstring and any type.
    with suppress(yaml.YAMLError, TypeError, RuntimeError):
        adapter = TypeAdapter[Any](field.rebuild_annotation())
        for value in chain(map(yaml.safe_load, quoted), default, _guesses(field.annotation)):
            with suppress(ValueError, ConfigError):
                adapter.validate_json(json.dumps(value))
                yield value


def _guesses(kind: Any) -> Iterator[Any]:
    if isinstance(kind, type) and issubclass(kind, BaseModel):
        fields = {name: field for name, field in kind.model_fields.items() if name != "type"}
        values = {name: next(examples_of(kind, name), None) for name in fields}
        needed = {name: values[name] for name in fields if fields[name].is_required()}
        yield from ({"type": tag} | needed for tag in tags_of(kind))
        if not tags_of(kind):
            yield from (needed | {name: value} for name, value in values.items() if value)
    elif get_origin(kind) is Literal:
        yield from get_args(kind)
    elif isinstance(kind, type):
        yield from PLAIN.get(kind, ())
    else:
        for value in chain(*map(_guesses, getattr(kind, "__args__", ()))):
            yield from (value, [value], {"name": value})
