"""`flame.log`: the numbers that the user's code records at the server.

They are summed up for each cycle, in `agg_round.server_log`. They decide nothing and may be
measured times, so nothing that compares runs reads them.
"""

from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager, suppress
from contextvars import ContextVar
from math import isfinite
from numbers import Real
from typing import Any

from flame.core.computations import ServerLog
from flame.core.metric_direction import declared_directions
from flame.errors import ConfigError

PREFIX = "server_"
BUILT_IN = {
    "server_cycles": "cycles per commit",
    "server_variance": "variance at the commit",
    "server_staleness": "mean staleness",
    "server_concurrency": "concurrency",
}
"""The columns that every run has on request, and what axes call them."""
TAKEN = (*BUILT_IN, "server_bytes", "server_score", "server_busy", "server_busy_measured")
ON_CLIENT = "on a client, call `client.log` in `fit`, or return `Answer.metrics` from `work`"
IN_CODING = "a client runs `encode` and `follow`, so log in `decode` or `payload`"
IN_EVALUATION = "in an evaluation, return the number as a metric"

_TARGET: ContextVar[ServerLog | str | None] = ContextVar("server_log", default=None)


def log(**numbers: Any) -> None:
    """Record numbers in a server's plug-in, or in `send`, `schedule` or `combine`.

    Each name becomes the curve's column `server_<name>`: the mean of its values since the previous
    row, or null if there was none or one wasn't finite. Outside a run, nothing is recorded. A class
    declares the column's direction with `lower_is_better = {"server_<name>": True}`.

    numbers: single numbers or booleans, also of NumPy or PyTorch.

    Raises ConfigError on a client, in an evaluation, and for a name that is taken.
    """
    target = _TARGET.get()
    if isinstance(target, str):
        raise ConfigError("`flame.log` records only in the server's decisions", target)
    for name, value in numbers.items():
        if PREFIX + name in TAKEN:
            raise name_taken(PREFIX + name, "one of flame's measures")
        number = _as_number(name, value)
        if target is not None:
            add_log(target, {PREFIX + name: (number, 1, int(abs(number) > 0))})


def logged_directions(plug_ins: Iterable[object]) -> dict[str, bool]:
    """Return whether less is better, for each logged column that a plug-in's mapping names.

    Any other `lower_is_better` of a plug-in is a setting of its own, and says nothing of the score.
    """
    owners = (each for each in plug_ins if isinstance(getattr(each, "lower_is_better", 0), Mapping))
    declared = declared_directions(*owners).items()
    return {name: is_lower for name, is_lower in declared if is_logged(name)}


def is_logged(name: str) -> bool:
    """Whether `flame.log` can make a column of this name."""
    return name.startswith(PREFIX) and name not in TAKEN


def name_taken(column: str, owner: str) -> ConfigError:
    what = f"`flame.log({column.removeprefix(PREFIX)}=...)` would make the column `{column}`"
    return ConfigError(f"{what}, but that name is taken by {owner}", "log it under another name")


def _as_number(name: str, value: Any) -> float:
    with suppress(AttributeError, ValueError, RuntimeError):  # it is no array of one value
        value = value.item()
    if not isinstance(value, Real):
        what = f"`flame.log({name}=...)` got a `{type(value).__name__}`"
        raise ConfigError(what, "log a single number, such as a mean or a norm")
    return float(value)


def logging_to(target: ServerLog | str | None) -> AbstractContextManager[object]:
    """Inside, `log` adds to `target`. A text is the remedy with which it refuses; None drops."""
    return _TARGET.set(target)


def add_log(target: ServerLog, more: ServerLog) -> None:
    for name, (added, count, nonzero) in more.items():
        total, old_count, old_nonzero = target.get(name, (0.0, 0, 0))
        if total is None or added is None or not isfinite(total := total + added):
            total = None
        target[name] = total, old_count + count, old_nonzero + nonzero


def means_of(logs: Iterable[ServerLog]) -> dict[str, float | None]:
    """Return the mean of each name over several cycles."""
    sums: ServerLog = {}
    for each in logs:
        add_log(sums, each)
    return {name: total and total / count for name, (total, count, _) in sums.items()}
