"""Finds the user's own code in a traceback, and shortens the traceback to it."""

import linecache
import re
import sys
from bdb import BdbQuit
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ContextDecorator
from contextvars import ContextVar
from pathlib import Path
from traceback import extract_tb
from types import TracebackType
from typing import Literal

from flame.errors import ConfigError
from flame.system.child_debugging import ONE_PROCESS
from flame.system.paths import is_library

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


# ---- Lets a user's error leave flame with the user's frames, so that a post mortem lands there.


class ShortErrors(ContextDecorator):
    """For the body of a public function that calls the user's code.

    It is a class, since `contextmanager` would give the error its whole traceback back.
    """

    def __enter__(self) -> None:
        pass

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if isinstance(error, Exception):
            _shorten(error)


def _shorten(error: BaseException) -> None:
    """Change only the frames. The cause keeps all below the user's last line."""
    origin, wrappers = error, []
    while isinstance(origin, ConfigError) and origin.__cause__:
        wrappers.append(origin)
        origin = origin.__cause__
    steps, earlier = [*_steps(origin)], [*_steps(origin.__context__)]
    if isinstance(origin, ConfigError):
        wrappers.append(origin)
        steps += earlier if origin.__suppress_context__ else []  # it rewords that error
    own = [*{step.tb_frame: step for step in steps if _owner(step) == "user"}.values()]
    if origin not in wrappers and own:
        origin.__traceback__ = _joined(own + steps[steps.index(own[-1]) + 1 :])
    elif origin not in wrappers and steps and _owner(steps[-1]) == "flame":
        return
    if earlier and _owner(earlier[0]) == "flame":  # an attempt that it has discarded
        origin.__suppress_context__ = True
    for wrapper in wrappers:
        wrapper.__traceback__ = _joined(own) if wrapper in (error, origin) else None


def _owner(step: TracebackType) -> Literal["flame", "user", "library"]:
    module, code = str(step.tb_frame.f_globals.get("__name__")), step.tb_frame.f_code
    if module.startswith(("flame.", "parity.")):
        return "flame"
    is_script = module.startswith(("__main__", "flame_cells_"))  # which may have no file
    return "user" if is_script or is_users_file(Path(code.co_filename)) else "library"


def _steps(error: BaseException | None) -> Iterator[TracebackType]:
    step = None if error is None else error.__traceback__
    while step:
        yield step
        step = step.tb_next


def _joined(steps: Sequence[TracebackType]) -> TracebackType | None:
    joined = None
    for step in reversed(steps):
        joined = TracebackType(joined, step.tb_frame, step.tb_lasti, step.tb_lineno)
    return joined
