"""Describes values for the log of calls: alike in all processes, short, and without secrets.

A value becomes a text for each of its parts, such as `args.lr`. No property is read, since that
could change the run.
"""

import pickle
import random
import re
import sys
from argparse import Namespace
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import fields, is_dataclass
from functools import cache
from inspect import getattr_static, isdatadescriptor
from itertools import islice
from types import MemberDescriptorType, SimpleNamespace
from typing import Any

import numpy as np
from pydantic import BaseModel
from xxhash import xxh3_64_hexdigest

from flame.core.compute import Worked
from flame.core.tensor import Tensor
from flame.policies.plugins import is_external
from flame.tasks.generators import generator_states
from flame.user_code.code import running_code
from flame.user_code.module_digests import is_array, sampled_rows
from flame.user_code.modules import is_own
from flame.user_code.secrets import SHORTEST_KEY, Secrets, is_named_as_secret

DEPTH, LISTED, HASHED = 4, 32, 1024
"""How deep a value is described; how many items get a text each, and how many count at all."""
MEASURED = {"sent_now", "overrun", "source", "_model", "used", "server_log"}
"""Fields of flame's classes that differ between the worlds of an equal pair."""
GENERATORS = ("random", "np.random", "torch.default_generator")
_LITERAL = re.compile(r"""(["']).*?\1""")
_FIELD = re.compile(r"\{[\w.()]+\}")


def _hash(content: Any) -> str:
    return xxh3_64_hexdigest(content)[:6]


def generator_texts() -> dict[str, str]:
    states = zip(GENERATORS, generator_states(), strict=False)
    return {name: f"state {_hash(pickle.dumps(state))}" for name, state in states}


class LoggedValues:
    """Knows the secrets of the code that is being run."""

    def __init__(self) -> None:
        code, self._secrets = running_code(), Secrets()
        held = (part.secrets.values() for part in (code.values, code.cells) if part)
        self._withheld = b"".join(pickled for each in held for pickled in each)

    def named(self, variables: Mapping[str, Any], dotted_names: Iterable[str]) -> dict[str, str]:
        """Describe what names such as `args.lr` stand for, as far as that is stored."""
        found: dict[str, str] = {}
        for name, *attributes in (dotted.split(".") for dotted in dict.fromkeys(dotted_names)):
            if name in variables:
                found |= self.of(*_followed(name, variables[name], attributes))
        return found

    def of(self, name: str, value: Any) -> dict[str, str]:
        with suppress(Exception):  # such as a tensor inside `vmap`, which has no memory
            return dict(self._texts(name, value, DEPTH))
        return {}

    def source(self, line: str) -> str:
        """Return a line of code without its comment, and without texts that may be secrets."""
        is_suspect = re.search("(?i)passw|secret|_key|token", line)

        def shown(literal: re.Match[str]) -> str:
            if not is_suspect and len(literal[0]) <= SHORTEST_KEY:
                return literal[0]
            is_formatted = line[: literal.start()].endswith("f")
            fields = _FIELD.findall(literal[0]) if is_formatted else []
            return f'"{"...".join(["", *fields, ""])}"'

        return _LITERAL.sub(shown, line).partition(" #")[0].strip()

    def _texts(self, name: str, value: Any, depth: int) -> Iterator[tuple[str, str]]:
        if (text := self._text(name, value)) is not None:
            yield name, text
        elif depth and isinstance(value, dict | list | tuple | deque):
            items = iter(value.items() if isinstance(value, dict) else enumerate(value))
            for key, item in islice(items, LISTED):
                if not is_named_as_secret(key, item):
                    yield from self._texts(
                        f"{name}[{self._text('', key) or '...'}]", item, depth - 1
                    )
            if rest := [[*self._texts("", item, 1)] for _, item in islice(items, HASHED)]:
                yield f"{name}[{LISTED}:]", f"items {_hash(ascii(rest).encode())}"
            yield f"len({name})", str(len(value))
        elif depth:
            for key, part in _attributes(value).items():
                yield from self._texts(f"{name}.{key}", part, depth - 1)

    def _text(self, name: str, value: Any) -> str | None:
        """Return the text of a value without parts; None for any other."""
        if isinstance(value, int | float | np.number | np.bool_ | None):
            return str(value)
        if isinstance(value, str):
            encoded = value.encode(errors="replace")
            is_secret = is_named_as_secret(name, value) or self._secrets.are_in(value)
            is_shown = len(value) < SHORTEST_KEY and not (is_secret or encoded in self._withheld)
            return repr(str(value)) if is_shown else f"text {_hash(encoded)}"
        if isinstance(value, set | frozenset):  # only a line that depends on its order differs
            items = sorted(str(self._text("", item)) for item in value)
            return f"set {_hash(ascii(items).encode())} of {len(value)} items"
        if isinstance(value, Tensor):
            return f"tensor {_hash(value.data)}"
        return _of_array(value) if is_array(value) else _of_generator(value)


def _of_array(array: Any) -> str | None:
    if not isinstance(array, np.ndarray):
        rows = sampled_rows(array.detach())
        array = (rows.float() if rows.itemsize == 2 else rows.clone()).numpy(force=True)
    if array.dtype.kind not in "biufc":
        return None
    return (
        str(array.item()) if array.size == 1 else f"tensor {_hash(sampled_rows(array).tobytes())}"
    )


def _of_generator(value: Any) -> str | None:
    if isinstance(value, np.random.Generator | np.random.RandomState | random.Random):
        return f"state {_hash(pickle.dumps(value))}"
    if (torch := sys.modules.get("torch")) and isinstance(value, torch.Generator):
        return f"state {_hash(value.get_state().numpy())}"
    return None


def _attributes(value: Any) -> Mapping[str, Any]:
    """Return the parts of settings, records, models and the user's own objects."""
    if is_external(value):  # its other attributes count only in the lines that name them
        parts = {name: vars(value).get(name) for name in type(value).model_fields}
    elif isinstance(value, BaseModel):
        parts = vars(value) | (value.__pydantic_private__ or {})
    elif (torch := sys.modules.get("torch")) and isinstance(value, torch.nn.Module):
        trained = [_of_array(each) for each in value.parameters() if each.requires_grad]
        parameters = np.frombuffer(ascii(trained).encode(), np.uint8)
        return {"training": value.training, "parameters()": parameters}
    elif is_dataclass(value) and not isinstance(value, type):
        parts = {each.name: getattr(value, each.name, None) for each in fields(value)}
    else:
        kind: type = type(value)
        return getattr(value, "__dict__", {}) if _is_plain(kind) else {}
    skipped = {*MEASURED, "metrics"} if isinstance(value, Worked) else MEASURED  # they may be times
    return {name: part for name, part in parts.items() if name not in skipped}


@cache
def _is_plain(kind: type) -> bool:
    is_data_or_copy = kind.__module__.startswith(("torch.utils.data.dataset", "flame_cells_"))
    return is_data_or_copy or issubclass(kind, Namespace | SimpleNamespace) or is_own(kind)


def _followed(name: str, value: Any, attributes: list[str]) -> tuple[str, Any]:
    """Go along attributes until one is a method or a property."""
    for attribute in attributes:
        private = value.__pydantic_private__ if isinstance(value, BaseModel) else None
        inner = (private or {}).get(attribute, getattr_static(value, attribute, _followed))
        if isinstance(inner, MemberDescriptorType):
            inner = getattr(value, attribute, None)
        if hasattr(type(inner), "__get__") or isdatadescriptor(inner):
            break
        name, value = f"{name}.{attribute}", inner
    return name, value
