"""The workers that stay, as the launcher's host knows them: `flame workers add` and `remove`.

There is a file for each broker and user in `$XDG_STATE_HOME/flame/workers`, which only its owner
can read. The order of the workers decides which clients each gets. A removed worker leaves a gap
that the next new one fills, so a machine can be replaced without moving the others.
"""

import os
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import quote, unquote

from pydantic import TypeAdapter

from flame.errors import ConfigError, unknown
from flame.folders import state_folder
from flame.real.transport.invitations import LASTING_KEY_BYTES, NAME, ListedWorker
from flame.real.transport.packet_seals import read_key, write_key
from flame.system.durable_files import write_durably

_PLACES = TypeAdapter(list[str | None])


class WorkerList:
    """The workers that were added for a broker. All methods raise ConfigError."""

    def __init__(self, broker: str, user: str | None = None) -> None:
        self.user, self.title = user, f"{user}@{broker}" if user else broker

    def members(self) -> list[ListedWorker]:
        return [member for member in self._read() if member is not None]

    def add(self, name: str) -> str:
        """Add a worker, unless it is there. Returns its name and key, for `seal.KEY`."""
        check_name(name)
        places = self._read()
        member = next((known for known in places if known and known.name == name), None)
        if member is None:
            member = ListedWorker.new(name, self.user)
            if None in places:
                places[places.index(None)] = member
            else:
                places.append(member)
            self._write(places)
        return write_key(member.name, member.key)

    def remove(self, names: Sequence[str]) -> list[ListedWorker]:
        """Withdraw the keys of these workers, and return them."""
        known = {member.name: member for member in self.members()}
        for name in names:
            if name not in known:
                raise unknown("worker", name, [*known], f" at `{self.title}`")
        removed = [known[name] for name in dict.fromkeys(names)]
        self._write([None if member in removed else member for member in self._read()])
        return removed

    def others(self) -> list[str]:
        """Return the other brokers for which workers were added."""
        path = self._path()
        files = sorted(path.parent.glob("*.json")) if path else []
        return [unquote(file.stem) for file in files if file != path]

    def _path(self) -> Path | None:
        try:
            return state_folder() / "workers" / f"{quote(self.title, safe='@')}.json"
        except RuntimeError:  # the user has no home
            return None

    def _read(self) -> list[ListedWorker | None]:
        path = self._path()
        if path is None or not os.path.exists(path):
            return []
        try:
            texts = _PLACES.validate_json(path.read_bytes())
            return [read_member(text, self.user) if text else None for text in texts]
        except (OSError, ValueError) as error:
            why = error.strerror if isinstance(error, OSError) else "it was changed"
            raise ConfigError(
                f"the keys of the workers in `{path}` can't be read: {why}",
                "restore the file, or delete it and add the workers again",
            ) from None

    def _write(self, places: Sequence[ListedWorker | None]) -> None:
        texts = [write_key(member.name, member.key) if member else None for member in places]
        try:
            if (path := self._path()) is None:
                raise OSError("you have no home folder")
            if not any(texts):
                path.unlink()
                return
            path.parent.mkdir(parents=True, exist_ok=True)
            path.parent.chmod(0o700)
            write_durably(path, _PLACES.dump_json(texts, indent=2))
            path.chmod(0o600)
        except OSError as error:
            raise ConfigError(
                f"the keys of the workers can't be stored: {error}",
                "set XDG_STATE_HOME to a folder that you can write",
            ) from None


def check_name(name: str) -> None:
    if not NAME.fullmatch(name):
        raise ConfigError(
            f"`{name}` can't be the name of a worker",
            "use at most 40 letters, digits, `-` and `_`, such as `lab-1`",
        )


def read_member(text: str, user: str | None) -> ListedWorker:
    """Return the worker with this name and key. Raises ValueError."""
    name, key = read_key(text, LASTING_KEY_BYTES)
    if not NAME.fullmatch(name):
        raise ValueError("the name before the colon isn't one of a worker")
    return ListedWorker(name, key, user)
