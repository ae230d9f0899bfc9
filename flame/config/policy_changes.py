"""Policies that change during a run, when a cycle opens. A fork of a run is its condition with one
more change.

Changes are part of the condition, so they happen in the same cycle in both worlds. Up to the first
change, a run has the same bits as its parent. Only policies of the server can change, since
clients don't know the cycle.
"""

from collections.abc import Callable, Sequence
from typing import Annotated, Any

from pydantic import (
    BaseModel,
    BeforeValidator,
    JsonValue,
    PositiveInt,
    ValidationError,
    model_validator,
)

from flame.config.layers import Layer, Patch, importing_nothing, stack
from flame.errors import Misfit, plain_values
from flame.policies.policy import Frozen
from flame.policies.validation_errors import explain

CHANGEABLE = ("select", "staleness", "rate", "commit", "server_opt", "sizes")


class Change(Frozen):
    """New values for fields of the condition when `cycle` (counted from 0) opens: `{server_opt.lr:
    0.1}`.

    cycle: the values hold once the server has collected updates so often. For FedAvg and its
        relatives, that is after so many rounds.
    set: the new values, by the dotted paths of their settings.
    """

    cycle: PositiveInt
    set: Annotated[dict[str, JsonValue], BeforeValidator(plain_values)]

    @property
    def fields(self) -> frozenset[str]:
        """The fields of the condition that change."""
        return frozenset(key.partition(".")[0] for key in self.set)

    @property
    def patches(self) -> list[Patch]:
        """The changes in the form used for the command line."""
        return [
            Patch(tuple(key.split(".")), value, f"changes at {self.cycle}: {key}")
            for key, value in self.set.items()
        ]

    @model_validator(mode="after")
    def _check(self) -> "Change":
        odd = sorted(self.fields.difference(CHANGEABLE))
        if odd or not self.set:
            what = f"`{odd[0]}` can't change during a run" if odd else "`set` is empty"
            raise Misfit(
                what,
                f"give one of {', '.join(CHANGEABLE)}, or a key of it, such as `server_opt.lr`",
            )
        return self


def conditions_by_cycle[C: BaseModel](
    condition: C, changes: Sequence[Change], make: Callable[[dict[str, Any]], C]
) -> dict[int, C]:
    """Return the condition after each change, by cycle.

    make: creates a condition from plain values.

    Raises ValueError for invalid changes, or if they aren't in order.
    """
    cycles = [change.cycle for change in changes]
    if cycles != sorted(set(cycles)):
        raise Misfit("`changes` aren't in order", "write each cycle once, in ascending order")
    plain = condition.model_dump(mode="json", exclude={"changes"})
    made: dict[int, C] = {}
    for change in changes:
        below = [Layer("the condition", plain)]
        plain = stack(below, change.patches)
        try:
            made[change.cycle] = make(plain)
        except ValidationError as error:
            fault = explain(error, type(condition), plain)
            raise Misfit(
                f"the change at {change.cycle} is invalid: {fault.what}", fault.hint
            ) from None
    return made


def stored_by_cycle(condition: Any) -> dict[int, Any]:
    """Return a condition from cycle 0 on and after each change, without loading users' classes."""
    with importing_nothing():
        return {0: condition} | conditions_by_cycle(condition, condition.changes, condition.stored)
