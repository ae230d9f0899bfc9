"""Lets a user's error leave flame with the user's frames, so that a post mortem lands there."""

from collections.abc import Iterator, Sequence
from contextlib import ContextDecorator
from pathlib import Path
from types import TracebackType
from typing import Literal

from flame.errors import ConfigError
from flame.system.tracebacks import is_users_file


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
