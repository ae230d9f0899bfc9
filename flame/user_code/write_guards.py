"""Stops the user's code just before it would write a file, where flame calls it outside a run.

Nothing is undone afterwards, since nobody can know which writes belong together. The task's data
functions are never stopped, as they may be preparing its data. Nor are other threads and processes,
whose errors wouldn't reach flame.
"""

import os
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from inspect import unwrap
from tempfile import gettempdir
from typing import Literal

from flame.errors import ConfigError
from flame.user_code.inputs.access_hooks import (
    TEMPORARY,
    Use,
    call_in_loops,
    watch_database,
    watched_by,
)
from flame.user_code.inputs.record import is_users_file

MAY_OVERWRITE = "FLAME_MAY_OVERWRITE"
Allowed = Literal["none", "new", "all"]
"""The files that the code may write."""
_OF_DATA = ("train", "test", "validation", "clients", "client_train", "client_test", "client_size")


class WouldWrite(BaseException):
    """Stops the user's code before it writes the named file. `except Exception` misses it.

    vector: the bytes of the trainable weights, if it stops a task that has just loaded them.
    """

    vector = 0


class WouldOverwrite(ConfigError):
    """A command has ended before the user's code could change a file."""


class WriteGuard:
    """written: the files that it has let the code write. stopped_at: the first that it hasn't."""

    def __init__(self, task: object, allowed: Allowed) -> None:
        self.written: dict[str, str] = {}
        self.stopped_at: str | None = None
        self._allowed, self._caller = allowed, (os.getpid(), threading.get_ident())
        functions = (unwrap(getattr(type(task), name, len)) for name in _OF_DATA)
        self._of_data = {getattr(function, "__code__", None) for function in functions}
        self._until_end = ExitStack()
        self._temporary_folder, self._temporary = gettempdir(), list[str]()

    def __call__(self, use: Use) -> None:
        if not use.may_write or use.purpose != "code" or self._of_data.intersection(use.callers):
            return
        path = os.path.abspath(use.name)
        if use.value in TEMPORARY and os.path.dirname(path) == self._temporary_folder:
            self._temporary.append(path + os.sep)
        if path in self.written or not self._is_users(path):
            return
        exists = os.path.lexists(path)
        is_caller = (os.getpid(), threading.get_ident()) == self._caller
        if use.how == "removed" and not exists:
            return
        if use.value == "sqlite3.connect" and exists and is_caller and watch_database(path):
            return
        is_new = not exists or (use.how != "removed" and os.path.isdir(path))
        if self._allowed == "all" or (self._allowed == "new" and is_new and not self.stopped_at):
            self.written |= {} if exists and is_new else {path: use.name}
        elif is_caller:
            if self.stopped_at:  # the code has caught the stop, and may try again for ever
                self._until_end.callback(call_in_loops(use.callers, self._stop))
            self.stopped_at = self.stopped_at or use.name
            self._stop()

    def _stop(self) -> None:
        raise WouldWrite(self.stopped_at)

    def _is_users(self, path: str) -> bool:
        """The path may also be the folder of a cache."""
        inside = path + os.sep
        is_cached = not (is_users_file(path) and is_users_file(inside + "file"))
        return not (is_cached or inside.startswith((*self._temporary,)))

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Raise WouldWrite, also if the code catches that or makes another error of it."""
        with watched_by(self), self._until_end:
            try:
                yield
            except Exception:
                if self.stopped_at is None:
                    raise
        if self.stopped_at is not None:
            raise WouldWrite(self.stopped_at)


@contextmanager
def sparing_files(task: object, has_code: bool) -> Iterator[None]:
    """Raise WouldOverwrite before a file that exists is changed, unless the user allows that."""
    is_guarded = has_code and os.environ.get(MAY_OVERWRITE) != "1"
    try:
        with WriteGuard(task, "new").watching() if is_guarded else nullcontext():
            yield
    except WouldWrite as file:
        raise WouldOverwrite(
            f"flame calls your code outside a run for this, and it would change `{file}`",
            f"copy it if you need it, and repeat with `{MAY_OVERWRITE}=1` in the environment; if"
            ' your code only reads it, open it with the mode `"r"`',
        ) from None
