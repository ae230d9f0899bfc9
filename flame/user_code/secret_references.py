"""The references that stand for secrets in a run's pickles, and how a process gets them back.

It takes what its launcher has handed over in memory. Else it reads the variable of the environment
that the secret came from, or without one what its own import has in that place. If it finds none,
only a use of the value is an error.

An ignored number or path has a reference too, so that a script goes on with today's. But the pickle
also has its value, for a process without that script.
"""

import json
import os
import pickle
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from io import BytesIO
from pathlib import PurePath
from typing import Any, NoReturn

from flame.errors import ConfigError
from flame.user_code.secrets_in_source import mark_of

PLACEHOLDER = "withheld"


class RedactedSecret:
    """A secret, its place such as `options:args.key`, and the environment variable that has it.

    is_compared: a script's digest has it. is_stored: it is only an ignored number or path.
    must_stay: it may well be a setting, so no other value of the variable stands for it.
    """

    def __init__(
        self,
        value: Any,
        place: str = "",
        variable: str = "",
        is_compared: bool = False,
        *,
        must_stay: bool = False,
    ) -> None:
        self.value, self.place, self.variable = value, place, variable
        self.is_compared, self.is_stored, self.must_stay = is_compared, False, must_stay

    @property
    def reference(self) -> list[str]:
        return [self.place, self.variable, *([mark_of(self.value)] if self.must_stay else [])]


class MissingSecret:
    """Stands for a secret that this process lacks. It is false, as an unset key would be.

    may_be_setting: it is true, as its text was, and looking it up is a use too.
    """

    def __init__(self, name: str, remedy: str, may_be_setting: bool = False) -> None:
        self._name, self._remedy, self._may_be_setting = name, remedy, may_be_setting

    def __bool__(self) -> bool:
        return self._may_be_setting

    def __hash__(self) -> int:
        return self._refuse() if self._may_be_setting else id(self)

    def __repr__(self) -> str:
        return f"<{self._name} is missing>"

    def _refuse(self, *_: Any) -> NoReturn:
        raise ConfigError(f"your code uses `{self._name}`, which runs don't store", self._remedy)

    def __getattr__(self, name: str) -> NoReturn:
        if name.startswith("_") or not hasattr(str, name):  # a library asks what it is
            raise AttributeError(f"a withheld value has no `{name}`; run your script again")
        self._refuse()

    __str__ = __format__ = __fspath__ = __len__ = __getitem__ = __eq__ = _refuse
    __add__ = __radd__ = __index__ = __float__ = _refuse


def reference_to(parts: Sequence[str | RedactedSecret], is_bytes: bool) -> str:
    """Return the stored form of a secret, or of a text that has some."""
    plain = [part if isinstance(part, str) else part.reference for part in parts]
    return json.dumps([is_bytes, plain])


def value_at(place: str) -> Any:
    """Return what an imported module has in a place. Raises LookupError."""
    module, _, name = place.partition(":")
    value: Any = sys.modules[module]
    for key in name.split("."):
        try:
            value = (
                value[key] if isinstance(value, Mapping) and key in value else getattr(value, key)
            )
        except AttributeError:
            raise LookupError(place) from None
    return value


class SecretsUnpickler(pickle.Unpickler):
    """held: the secrets that were handed over. is_complete: whether it has found all."""

    def __init__(
        self, pickled: bytes, held: Mapping[str, bytes], buffers: Iterable[memoryview] = ()
    ) -> None:
        super().__init__(BytesIO(pickled), buffers=buffers)
        self._held, self.is_complete = held, True

    def persistent_load(self, reference: Any) -> Any:
        if type(reference) is tuple:
            return self._ignored(*reference)
        if not isinstance(reference, str):  # a stand-in, whose secrets are back by now
            return reference
        is_bytes, plain = json.loads(reference)
        parts = [part if isinstance(part, str) else self._find(*part) for part in plain]
        for part in parts:
            if not isinstance(part, str):
                return part
        return "".join(parts).encode(errors="surrogateescape") if is_bytes else "".join(parts)

    def _ignored(self, reference: str, stored: Any) -> Any:
        """Prefer the launcher's value, and to a path that is gone also this process's own."""
        _, [(place, variable)] = json.loads(reference)
        if place in self._held:
            return pickle.loads(self._held[place])
        if isinstance(stored, str | PurePath) and not os.path.exists(stored):
            with suppress(LookupError):
                return os.environ[variable] if variable else value_at(place)
        return stored

    def _find(self, place: str, variable: str, mark: str = "") -> Any:
        if (pickled := self._held.get(place or variable)) is not None:
            return pickle.loads(pickled)
        if variable in os.environ and mark in ("", mark_of(os.environ[variable])):
            return os.environ[variable]
        if not variable:
            with suppress(LookupError):
                return value_at(place)
        self.is_complete = False
        if variable:
            remedy = f"set the environment variable `{variable}`" + (" as it was" if mark else "")
            return MissingSecret(variable, remedy, may_be_setting=bool(mark))
        return MissingSecret(place.partition(":")[2], "run your script again, which has it")
