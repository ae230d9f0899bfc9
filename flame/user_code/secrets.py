"""Finds the secrets among a user's values, and keeps them out of all that a run stores.

Some are known by their text, wherever that stands: a value of the environment whose name marks it,
and an address with a password. Others are known by their place: what `FLAME_IGNORES` lists, and a
text whose own name marks it. A pickle has only references to them (`withheld`).
"""

import os
import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from copy import copy
from pathlib import PurePath
from typing import Any

import cloudpickle

from flame.errors import ConfigError
from flame.system.one_call import taken_once
from flame.user_code.script_settings import config_from, named_entries, resolved_config, settings_in
from flame.user_code.withheld import PLACEHOLDER, Withheld, reference_to, value_at

IGNORES = "FLAME_IGNORES"
MARKED_VARIABLE = re.compile("KEY|TOKEN(?!IZ)|SECRET|PASS")
SECRET_NAME, KEY_NAME = re.compile("(?i)secret|passw"), re.compile("(?i)(key|token)$")
CREDENTIAL_NAME = re.compile("(?i)(password|(api|access|auth|secret|wandb|hf)_?(key|token))$")
"""No import gives a script's value back, so there a name such as `eos_token` isn't enough."""
SHORTEST_SECRET, SHORTEST_KEY = 8, 16
"""Shorter values of the environment are mostly numbers, and shorter keys columns or `<pad>`."""
LOGIN = re.compile(r"(://[^\s:/@]*:)[^\s/]+@")
LONGEST_BYTES = 4096
ListedNames = Sequence[tuple[str, str]]


def is_named_as_secret(name: Any, value: Any) -> bool:
    """Whether a value is a text under a name such as `password` or `wandb_key`."""
    if not (isinstance(name, str) and isinstance(value, str) and value):
        return False
    return bool(SECRET_NAME.search(name) or (len(value) >= SHORTEST_KEY and KEY_NAME.search(name)))


class Secrets:
    """The secrets that this process has now. Raises ConfigError for an invalid `FLAME_IGNORES`.

    listed: what `listed_names` has returned, if the caller has it already.
    held: pickles of those that `persistent_id` has met, for the other processes of a run.
    """

    def __init__(self, listed: ListedNames | None = None) -> None:
        self.held: dict[str, bytes] = {}
        self._variables = {
            text: name for name, text in sorted(os.environ.items()) if len(text) >= SHORTEST_SECRET
        }
        self._by_text = {
            text: Withheld(text, variable=name)
            for name, text in sorted(os.environ.items())
            if text in self._variables and (MARKED_VARIABLE.search(name) or LOGIN.search(text))
        }
        self._keys = [text for text in self._by_text if not LOGIN.search(text)]
        self._stand_ins: dict[int, tuple[Any, Any]] = {}
        self._words: set[str] = set()
        listed = listed_names() if listed is None else listed
        self._listed = tuple(f"{name}." for _, name in listed)
        for module, name in listed:
            with suppress(LookupError):
                self._withhold(f"{module}:{name}", value_at(f"{module}:{name}"))

    def is_listed(self, module: str, name: str) -> bool:
        """Whether `FLAME_IGNORES` has a name, with or without its module."""
        return f"{name}.".startswith(self._listed) or f"{module}.{name}.".startswith(self._listed)

    def are_in(self, text: str) -> bool:
        return any(secret in text for secret in self._by_text) or bool(LOGIN.search(text))

    def masked(self, text: str) -> str | None:
        """Return a text as it would be if its keys and passwords were missing."""
        if text in self._keys:
            return None
        for key in self._keys:
            text = text.replace(key, "None")
        return LOGIN.sub(r"\1None@", text)

    def hide(self, module: str, name: str, value: Any, depth: int = 0) -> Any:
        """Return a variable, or a stand-in in which the secrets known by place are `Withheld`."""
        place = f"{module}:{name}"
        is_credential = module != "__main__" or CREDENTIAL_NAME.search(name)
        if self.is_listed(module, name) or (is_credential and is_named_as_secret(name, value)):
            return self._withhold(place, value)
        if type(value) is str and LOGIN.search(value):
            self._by_text.setdefault(value, Withheld(value, place))
        entries = named_entries(self.stand_in(value), depth)
        if any(listed.startswith((f"{name}.", f"{module}.{name}.")) for listed in self._listed):
            entries = settings_in(self.stand_in(value)) or {}
        hidden = {
            key: stand_in
            for key, entry in entries.items()
            if (stand_in := self.hide(module, f"{name}.{key}", entry, depth + 1)) is not entry
        }
        if hidden:  # holding the value keeps its id in use
            self._stand_ins[id(value)] = value, _with_entries(self.stand_in(value), hidden)
        return self.stand_in(value)

    def stand_in(self, value: Any) -> Any:
        """Return what `hide` has made of an object, whichever name or object refers to it."""
        return self._stand_ins[id(value)][1] if id(value) in self._stand_ins else value

    def _withhold(self, place: str, value: Any) -> Withheld:
        if type(value) is Withheld:
            return value
        text = value if type(value) is str else ""
        withheld = Withheld(value, place, self._variables.get(text, ""))
        items = value if type(value) in (list, tuple) else [value]
        self._words.update(str(item) for item in items if isinstance(item, str | PurePath))
        # Other values may be made of it. But those made of a folder's name are no secrets.
        if len(text) >= SHORTEST_KEY and not os.path.exists(text):
            self._by_text.setdefault(text, withheld)
        return withheld

    def without_secrets(self, arguments: Sequence[str]) -> Iterator[str]:
        """Yield the words of a command line, with a placeholder for each secret."""
        for before, word in zip(["", *arguments], arguments, strict=False):
            flag, equals, text = word.partition("=") if word.startswith("-") else ("", "", word)
            name = flag or before
            is_secret = text in self._words or self.are_in(text) or is_named_as_secret(name, text)
            yield flag + equals + PLACEHOLDER if text and is_secret else word

    def persistent_id(self, value: Any) -> Any:
        """Return what a pickler writes in place of a value; None if it writes the value."""
        kind = type(value)
        if kind is Withheld:
            return self._refer([value])
        if kind is str or (kind is bytes and len(value) <= LONGEST_BYTES):
            text = value if kind is str else value.decode(errors="surrogateescape")
            return self._refer(self._split(text), kind is bytes) if self.are_in(text) else None
        return self._stand_ins[id(value)][1] if id(value) in self._stand_ins else None

    def _split(self, text: str) -> list[str | Withheld]:
        if found := [secret for secret in self._by_text if secret in text]:
            before, secret, after = text.partition(max(found, key=len))
            return [*self._split(before), self._by_text[secret], *self._split(after)]
        if LOGIN.search(text):
            return [Withheld(text, f":{self.masked(text)}")]
        return [text] if text else []

    def _refer(self, parts: Sequence[str | Withheld], is_bytes: bool = False) -> str:
        secrets = (part for part in parts if isinstance(part, Withheld))
        self.held |= {
            each.place or each.variable: cloudpickle.dumps(each.value) for each in secrets
        }
        return reference_to(parts, is_bytes)


def script_secrets() -> Secrets:
    """Return the secrets of the script, which its digests and its copy share in one call."""
    return taken_once(Secrets, Secrets)


def listed_names() -> ListedNames:
    """Return each name with the module that lists it. It holds for all, which often import it.

    This looks through the thousands of imported modules, so don't call it for each of the user's.
    """
    listed = list[tuple[str, str]]()
    for module, imported in [*sys.modules.items()]:
        if (names := getattr(imported, "__dict__", {}).get(IGNORES)) is None:
            continue
        if not isinstance(names, list | tuple | set) or {*map(type, names)} - {str}:
            what = f"`{module}.{IGNORES}` isn't a list of names"
            raise ConfigError(what, f'write it like `{IGNORES} = ["STARTED", "args.output"]`')
        listed += ((module, name) for name in names)
    return listed


def _with_entries(settings: Any, entries: Mapping[str, Any]) -> Any:
    """Return a copy of `args` or the like, in which some entries are replaced."""
    if (config := resolved_config(settings)) is not None:
        return config_from(config | entries)
    if isinstance(settings, tuple):
        return settings._replace(**entries)  # type: ignore[attr-defined]
    changed = copy(settings)
    for key, entry in entries.items():
        if isinstance(changed, dict):
            changed[key] = entry
        else:
            object.__setattr__(changed, key, entry)  # it may be frozen
    return changed
