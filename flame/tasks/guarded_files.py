"""Keeps code that flame calls only for a check from replacing files that it has saved before."""

import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from functools import cache
from typing import Any, cast

PATHS_OF_EVENTS = {
    "open": 1,
    "os.remove": 1,
    "os.rename": 2,
    "os.truncate": 1,
    "shutil.rmtree": 1,
    "tempfile.mkdtemp": 1,
}
"""Python's audit events, and how many of their first arguments are paths."""
_made = ContextVar[set[str] | None]("made", default=None)
"""What the guarded code has created, and may change again. None outside of a guard."""


@contextmanager
def guarding_files() -> Iterator[None]:
    """Let `torch.save` fail, and any call of Python that would replace or remove what exists.

    Appending loses nothing, and is allowed. Other compiled code that opens files isn't seen.
    """
    _listen()
    with ExitStack() as stack:
        stack.callback(_made.reset, _made.set(set()))
        if "torch" in sys.modules:
            from torch.serialization import get_crc32_options, set_crc32_options

            # Torch opens the file in C++, without an event. A text for this flag stops it before.
            stack.callback(set_crc32_options, get_crc32_options())
            set_crc32_options(cast(bool, "flame saves nothing during a check"))
        yield


@cache
def _listen() -> None:
    sys.addaudithook(_refuse_losses)


def _refuse_losses(event: str, arguments: tuple[Any, ...]) -> None:
    if event not in PATHS_OF_EVENTS or (made := _made.get()) is None:
        return
    if event == "open" and not _overwrites(flags=arguments[2]):
        return
    paths = (each for each in arguments[: PATHS_OF_EVENTS[event]] if not isinstance(each, int))
    for path in {os.path.abspath(os.fsdecode(each)) for each in paths} - made:
        if os.path.basename(path).startswith("pymp-"):  # a `DataLoader`'s worker cleans up
            continue
        if os.path.isdir(path) or (os.path.isfile(path) and os.path.getsize(path)):
            raise PermissionError(f"flame doesn't change `{path}` during a check")
        made.add(path)


def _overwrites(flags: int) -> bool:
    return bool(flags & (os.O_WRONLY | os.O_RDWR) and not flags & os.O_APPEND)
