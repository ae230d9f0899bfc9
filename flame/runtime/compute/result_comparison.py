"""Tells in what two results of one request differ."""

from dataclasses import fields
from typing import Any

from flame.core.computations import Combine, Evaluate, Request, Result, Work
from flame.methods.algorithm import Algorithm
from flame.methods.algorithm.server_state import name_of_key
from flame.methods.algorithm.wire_format import OWN
from flame.methods.method import Method
from flame.policies.policy import name_of

PURE = (
    "draw random numbers only from the global generators, and use no clock, file or global variable"
    " that changes. Seed a generator of your own, such as that of a dataset's transform, before"
    " each use with `np.random.randint(2**31)`"
)
"""The remedy for code that isn't a function of its arguments."""
PLACES = {
    "sent": "the uploaded `{}`",
    "kept": "the client's state",
    "weights": "the server's weights",
    "state": "`{}` in the server's state",
    "metrics": "the metric `{}`",
}


def function_of(request: Request, method: Method) -> str:
    """Return the name of the function that computes a request, as its author knows it."""
    is_algorithm = isinstance(method, Algorithm)
    match request:
        case Work():
            name = "fit" if hasattr(method, "fit") else "work"
        case Combine():
            name = request.function
        case Evaluate() if is_algorithm:
            name = "evaluate"
        case _:
            return "the task's evaluation"
    called = "`fit` (in `work`)" if name == "fit" and not is_algorithm else f"`{name}`"
    return f"{called} of `method: {name_of(method)}`"


def first_difference(one: Result, other: Result) -> str | None:
    """Name the first part in which two results differ; None if they are the same.

    Logged numbers don't count: they decide nothing, and may be measured times. Nor does `used`,
    which only the trial reads, or `ignores_rates`, which runs up to release 0.12 lack.
    """
    names = ("sent", "kept", "loss") if one.kind == "worked" else [f.name for f in fields(one)]
    for name in (each for each in names if each not in ("used", "ignores_rates", "server_log")):
        mine, theirs = getattr(one, name), getattr(other, name)
        if not isinstance(mine, dict):
            if not _same(mine, theirs):
                return f"`{name}`"
            continue
        for key in [*mine, *theirs]:
            if not _same(mine.get(key), theirs.get(key)):
                return PLACES[name].format(name_of_key(key).removeprefix(OWN))
    return None


def _same(one: Any, other: Any) -> bool:
    are_both_nan = one != one and other != other  # noqa: PLR0124
    return bool(one == other or are_both_nan)
