"""Describes a variable of a user's module by texts that are the same in every process.

A short value is its own text, and any other a digest. Each entry of settings such as `args` has its
own. Paths count from the project's folder, so that it can be moved.

Objects are looked into if they hold settings, are of the user's classes, or can be called or
indexed, as losses and datasets can. Any other, such as a logger, counts only by its type. Of very
large arrays and collections, evenly spaced items count.
"""

import os
import re
import sys
from collections.abc import Iterator, Mapping
from enum import Enum
from functools import partial
from itertools import islice
from pathlib import Path, PurePath
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any

import numpy as np

from flame.user_code.cell_digests import CellDigest, is_importable, is_of_script
from flame.user_code.modules import is_users, short_digest
from flame.user_code.script_settings import entries_of

LONGEST_TEXT, MOST_ENTRIES, DEEPEST = 24, 200, 12
MOST_SENT, MOST_VISITED, MOST_HASHED = 2_000, 20_000, 1 << 22
"""Items of a value that travels, that are looked at, and of an array that are hashed."""
SECRET = re.compile("KEY|TOKEN|SECRET|PASSW")
"""Values of such environment variables are never written into a run."""
SECRET_NAME = re.compile("(?i)secret|passw")
KEY_NAME, SHORTEST_KEY = re.compile("(?i)(key|token)$"), 16
"""Nor are texts under such names. Shorter keys and tokens are mostly columns, or like `<pad>`."""
_ATOMS = (type(None), bool, int, float, complex, bytes, range, Enum, np.generic, np.dtype)
_OF_TORCH = ("_modules", "_parameters", "_buffers")


def secrets_here() -> list[str]:
    return [text for name, text in os.environ.items() if SECRET.search(name) and len(text) >= 8]


class ValueTexts:
    """texts: of the variable and its entries, by their names. can_travel: it is plain and small."""

    def __init__(self, name: str, value: Any, project: Path, secrets: list[str]) -> None:
        self._project, self._secrets, self._visited = project, secrets, 0
        self.can_travel = True
        try:
            self.texts = dict(self._named(name, value, 0))
        except Exception:  # an object of a user or a library may raise anything
            self.texts = {name: self._by_type(value)}
        self.can_travel &= self._visited <= MOST_SENT

    def _named(self, name: str, value: Any, depth: int) -> Iterator[tuple[str, str]]:
        self._note_secret(name, value)
        entries = _settings_in(value) if depth < 3 else None
        if entries and len(entries) <= MOST_ENTRIES and {*map(type, entries)} == {str}:
            yield name, self._text([type(value), *entries], depth)
            for key, entry in entries.items():
                yield from self._named(f"{name}.{key}", entry, depth + 1)
        else:
            yield name, self._text(value, depth)

    def _note_secret(self, name: Any, value: Any) -> None:
        if isinstance(name, str) and isinstance(value, str) and value:
            is_key = len(value) >= SHORTEST_KEY and KEY_NAME.search(name)
            if is_key or SECRET_NAME.search(name):
                self._secrets = [*self._secrets, repr(value)]

    def _text(self, value: Any, depth: int) -> str:
        self._visited += 1
        if depth > DEEPEST or self._visited > MOST_VISITED:
            return self._by_type(value)
        text = self._whole_text(value, depth + 1)
        self._visited += len(text) // 1000
        is_secret = any(secret in text for secret in self._secrets)
        self.can_travel &= not is_secret
        return f"#{short_digest(text.encode())}" if is_secret or len(text) > LONGEST_TEXT else text

    def _whole_text(self, value: Any, depth: int) -> str:
        kind, torch = type(value), sys.modules.get("torch")
        if issubclass(kind, _ATOMS) or (torch and kind in (torch.dtype, torch.device)):
            return repr(value.item() if isinstance(value, np.generic) else value)
        if issubclass(kind, str | PurePath):
            return repr(self._relative(str(value)))
        if issubclass(kind, np.ndarray) or (torch and issubclass(kind, torch.Tensor)):
            return self._of_array(value)
        if issubclass(kind, type | FunctionType | BuiltinFunctionType | ModuleType):
            return self._of_definition(value, depth)
        if issubclass(kind, set | frozenset):  # their order differs between processes
            return "set " + self._of_items(sorted(value, key=repr), depth)
        if kind is tuple and len(value) == 2:  # such as an item of a dict
            self._note_secret(*value)
        if issubclass(kind, list | tuple | dict):
            return self._of_items(value.items() if isinstance(value, dict) else value, depth)
        parts = _parts_of(value)
        return self._by_type(value) if parts is None else self._of_items([kind, parts], depth)

    def _of_items(self, items: Any, depth: int) -> str:
        step = 1 + len(items) // MOST_VISITED
        texts = (self._text(item, depth) for item in islice(items, 0, None, step))
        return f"[{', '.join(texts)}]" + f" of {len(items)}" * (step > 1)

    def _of_array(self, array: Any) -> str:
        size = int(np.prod(array.shape))
        self.can_travel &= size <= MOST_SENT
        rows = array[:: 1 + size // MOST_HASHED] if array.ndim else array
        digest = CellDigest(np.asarray(rows) if isinstance(rows, np.ndarray) else rows).digest
        return f"{tuple(array.shape)} {digest}"

    def _of_definition(self, value: Any, depth: int) -> str:
        if isinstance(value, ModuleType):
            return self._by_type(value) + value.__name__
        self.can_travel &= is_importable(value)
        if is_of_script(value):
            return CellDigest(value).digest
        if not (isinstance(value, FunctionType) and is_users(value.__module__ or "builtins")):
            return str(value.__name__)
        # Defaults keep the values that other modules had at the time of the import.
        name = value.__name__ if is_importable(value) else CellDigest(value.__code__).digest
        return self._of_items([name, value.__defaults__, value.__kwdefaults__], depth)

    def _by_type(self, value: Any) -> str:
        self.can_travel = False
        return f"<{type(value).__name__}>"

    def _relative(self, text: str) -> str:
        for folder, short in ((self._project, "<project>"), (self._project.parent, "<project>/..")):
            if f"{text}/".startswith(f"{folder}/"):
                return short + text.removeprefix(str(folder))
        return text


def _settings_in(value: Any) -> Mapping[Any, Any] | None:
    entries, kind = entries_of(value), type(value)
    if entries is None and not callable(value) and not isinstance(value, Enum | list | tuple):
        is_own = hasattr(value, "__dict__") and (is_of_script(kind) or is_users(kind.__module__))
        return vars(value) if is_own else None
    return entries


def _parts_of(value: Any) -> Any:
    """Return what counts of an object; None if only its type does."""
    if (entries := _settings_in(value)) is not None:
        return dict(entries)
    if isinstance(value, partial):
        return value.func, value.args, value.keywords
    if not (callable(value) or hasattr(type(value), "__getitem__")):
        return None
    members = getattr(value, "__dict__", {}).items()
    return {name: each for name, each in members if name in _OF_TORCH or name[0] != "_"} or None
