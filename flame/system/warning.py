"""Warnings that point at the user's line, and that a loop over seeds doesn't repeat."""

import re
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_INTERNAL = (
    "flame.",
    "parity.",
    "pydantic.",
    "torch.",
    "contextlib",
    "functools",
    "importlib.",
    "_frozen_importlib",
)
"""Modules that only pass a user's call on."""
_shown = set[tuple[str, type[Warning], str]]()
_kinds = ContextVar[set[str] | None]("kinds_of_warnings", default=None)


class ScoreCaveat(str):
    """The text of a warning that changes what a score means. The run keeps it for its tables."""


def kind_of(text: str) -> str:
    """Return what warnings share that differ only in their numbers, apart from quoted ones."""
    return re.sub(r"(`[^`]*`)|\b\d[\d.,]*", r"\1", text)


@contextmanager
def each_kind_once() -> Iterator[None]:
    """Give only the first warning of each kind inside, since the runs of a study are alike."""
    token = _kinds.set(set())
    try:
        yield
    finally:
        _kinds.reset(token)


def warn_user(text: str, category: type[Warning] = UserWarning) -> None:
    """Warn at the line of the user's code that led here, once for each script or cell.

    Python shows a warning once by itself, but forgets that whenever a library changes the filters,
    as every run does.
    """
    if (kinds := _kinds.get()) is not None:
        if kind_of(text) in kinds:
            return
        kinds.add(kind_of(text))
    frame, level = sys._getframe(), 1
    while frame.f_back and str(frame.f_globals.get("__name__")).startswith(_INTERNAL):
        frame, level = frame.f_back, level + 1
    if _action(text, category) == "default":  # else the user's filters decide
        warning = text, category, frame.f_code.co_filename
        if warning in _shown:
            return
        _shown.add(warning)
    warnings.warn(text, category, stacklevel=level)


def _action(text: str, category: type[Warning]) -> str:
    for action, message, filtered, module, _ in warnings.filters:
        if issubclass(category, filtered) and not module and (not message or message.match(text)):
            return action
    return "default"
