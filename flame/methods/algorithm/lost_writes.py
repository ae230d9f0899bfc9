"""Calls the functions of an algorithm, and names what they write in vain.

There is one rule. Each function has its places to change:

    start, combine   `server.weights` and `server.state`; so too the method of a `server.call`
    fit              `client.model` and `client.state`
    send, schedule   `server.notes`
    evaluate         none

A change anywhere else would be lost, or would stay in one process. So each call ends with a look
at everything else: `server` and `client` say what they have lost, and `hidden_state` knows the
    rest. What
is found gets a warning, since the code may be right in spite of it.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import PurePath
from typing import Any
from weakref import WeakKeyDictionary

from pydantic import ValidationError

from flame.errors import ConfigError
from flame.methods.algorithm.hidden_state import mark, reach_of
from flame.methods.local_sgd import LocalSgd
from flame.policies.validation_errors import WHERE_VALUES_BELONG
from flame.system.tracebacks import user_line
from flame.system.warning import Doubt, warn_user
from flame.tasks.task import NoEffectWarning

KEEP = {
    "start": "keep it in `server.state`",
    "combine": "keep it in `server.state`",
    "send": "keep it in `server.notes`, or let `combine` keep it in `server.state`",
    "schedule": "keep it in `server.notes`",
    "evaluate": "let `combine` keep it in `server.state`, or return it as a column of the curve",
    "fit": "keep it in `client.state`, return it to the server, or record it with `client.log`",
}
"""The right place for something that a function wants to keep."""


@dataclass(frozen=True)
class Lost:
    """Something without the effect that its author expects.

    what: completes a sentence that begins with the function's name.
    is_refused: whether the run can't be right with it.
    """

    what: str
    remedy: str
    is_refused: bool = False


Look = Callable[[Any], Iterable[Lost]]
"""Yields what is lost, given the function's result."""


@dataclass
class GuardNotes:
    """What the calls of a trial have shown."""

    warnings: list[str | Doubt] = field(default_factory=list)
    has_side_effects: bool = False
    reads_goal: bool = False


_trial = ContextVar[GuardNotes | None]("trial", default=None)
_named = WeakKeyDictionary[type, set[tuple[str, Lost]]]()
"""What this process has warned of since the last trial of a class."""


def current_trial() -> GuardNotes | None:
    return _trial.get()


@contextmanager
def on_trial(algorithm: LocalSgd) -> Iterator[GuardNotes]:
    """Collect the warnings of the calls inside, instead of giving them."""
    _named.pop(type(algorithm), None)
    with _trial.set(notes := GuardNotes()):
        yield notes


def watched(algorithm: LocalSgd, function: str, look: Look, *arguments: Any) -> Any:
    """Call a function of the algorithm. Raises ConfigError, or warns, of what it has lost."""
    held: list[Any] = []
    before = _marks(algorithm, function, held)
    try:
        returned = getattr(algorithm, function)(*arguments)
    except ValidationError as error:
        first = error.errors()[0]
        if first["type"] != "frozen_instance" or error.title != type(algorithm).__name__:
            raise
        what = f"`{function}` assigns to `self.{first['loc'][0]}`, but `self` is constant"
        remedy = (
            f"{_where_to_keep(function)}. Or {WHERE_VALUES_BELONG.format(name=first['loc'][0])}"
        )
        raise ConfigError(what, f"{remedy}. See {user_line(error, [algorithm])}") from None
    for lost in look(returned):
        report(algorithm, function, lost)
    after = _marks(algorithm, function, held)
    for place in after | before:
        if after.get(place) != before.get(place):
            _report_change(algorithm, function, place, is_new=place not in before)
    return returned


def _marks(algorithm: LocalSgd, function: str, held: list[Any]) -> dict[str, Any]:
    reach = reach_of(type(algorithm))
    if function not in reach.methods:
        return {}
    return {place: mark(value, held) for place, value in reach.values(algorithm)}


def _report_change(algorithm: LocalSgd, function: str, place: str, *, is_new: bool) -> None:
    attribute = place.removeprefix("`self.").removesuffix("`")
    if is_new and isinstance(getattr(type(algorithm), attribute, None), cached_property):
        return
    if trial := current_trial():
        trial.has_side_effects = True
    what = f"changes {place}, but neither another process nor a resumed run gets that change"
    report(algorithm, function, Lost(what, f"if results depend on it, {_where_to_keep(function)}"))


def _where_to_keep(function: str) -> str:
    return KEEP.get(function, KEEP["combine"])


def report(algorithm: LocalSgd, function: str, lost: Lost) -> None:
    """Raise ConfigError, or warn once."""
    what, remedy = f"`{function}` {lost.what}", lost.remedy
    if own := reach_of(type(algorithm)).methods.get(function):
        code = own.__code__
        remedy += f". See line {code.co_firstlineno} of `{PurePath(code.co_filename).name}`"
    if lost.is_refused:
        raise ConfigError(what, remedy)
    named = _named.setdefault(type(algorithm), set())
    if (function, lost) in named:
        return
    named.add((function, lost))
    if trial := current_trial():
        trial.warnings.append(f"{what}; {remedy}")
    else:
        warn_user(f"{what}; {remedy}", NoEffectWarning)


def lost_attributes(
    owner: Any, called: str, before: dict[str, Any], facts: Iterable[str], function: str
) -> Iterator[Lost]:
    """Yield the attributes of `server` or `client` that are new, and the `facts` that are changed.

    before: its `vars` before the call.
    """
    now = vars(owner)
    for attribute in sorted(now.keys() - before.keys()):
        if attribute != "_before" and not hasattr(type(owner), attribute):
            what = f"sets `{called}.{attribute}`, which is forgotten after the call"
            yield Lost(what, _where_to_keep(function))
    for attribute in facts:
        if now.get(attribute) is not before[attribute]:
            what = f"sets `{called}.{attribute}`, which flame doesn't read"
            yield Lost(what, f"if it is a value of your own, {_where_to_keep(function)}")
