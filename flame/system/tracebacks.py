"""Finds the user's own code in a traceback."""

import linecache
import re
import sys
from bdb import BdbQuit
from collections.abc import Iterable
from contextvars import ContextVar
from pathlib import Path
from traceback import extract_tb

from flame.system.debugging import ONE_PROCESS
from flame.system.libraries import is_library

USE_GPU = 'compute on the GPU with `world=flame.World(device="auto")` (`--device auto`)'
_QUIT = "the debugger has quit"
CRASHES = ContextVar[list[Exception]]("crashes")
"""If it is set, it gets the errors that have crashed simulations in this process."""


def user_line(error: BaseException, own: Iterable[object] = ()) -> str | None:
    """Return the last line of the user's code that an error passed; None if it passed none.

    own: objects whose modules are the user's, even if they are installed.
    """
    files = {getattr(sys.modules.get(type(each).__module__), "__file__", None) for each in own}
    for frame in reversed(extract_tb(error.__traceback__)):
        path = Path(frame.filename)
        if frame.filename in files or is_users_file(path):
            return f"line {frame.lineno} of `{path.name}`: {frame.line}"
    return None


def hint_on_devices(error: BaseException) -> str:
    """Return words to add to a remedy if an error is about tensors on two devices."""
    is_mixed = re.search(r"same device|two devices|(torch\.cuda|MPS).*be the same", str(error))
    own = "move a tensor of your own as in `weight.to(outputs.device)`"
    return f"; {USE_GPU}, or {own}" if is_mixed else ""


def describe_error(error: BaseException) -> str:
    """Return type and message of an error, and below them the user's line, if it passed one."""
    if isinstance(error, BdbQuit):
        return f"{_QUIT}; {ONE_PROCESS}"
    line = user_line(error)
    said = f"{type(error).__name__}: {error}{hint_on_devices(error)}"
    return said + (f"\n  in {line}" if line else "")


def debugger_has_quit(reason: str) -> bool:
    """Whether that is why a run, or its trial, has failed."""
    return _QUIT in reason or BdbQuit.__name__ in reason


def is_users_file(path: Path) -> bool:
    has_text = path.is_file() or str(path) in linecache.cache  # as a cell or a run's copy has
    return has_text and not (path.is_relative_to(Path(__file__).parents[1]) or is_library(path))
