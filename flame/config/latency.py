"""Measured delays of real runs beyond the modelled ones, written by `flame calibrate`.

Free runs give a whole testbed (`flame.config.testbed`). Runs with modelled delays give less:
there are three distributions, each as quantiles at equal steps from the minimum to the maximum, in
seconds: `legs_s`, a message in both directions and its wait at the server; `hold_s`, how much
longer a client took than modelled; `eval_s`, the same for an evaluation. Draws depend only on
their path. So two simulations with the same `draw` are equal, and with different draws they differ
as two real runs do.

This isn't part of a condition. In stamp order the server waits for late messages, so no
decision changes. In arrival order delays matter, and a simulation without them is too fast.
"""

from itertools import pairwise
from pathlib import Path
from typing import Annotated, Any

from pydantic import Field, NonNegativeFloat, ValidationError, field_validator

from flame.config.fleet.random_durations import uniform
from flame.config.registry import read
from flame.config.testbed import Testbed
from flame.core.time import seconds
from flame.errors import ConfigError, Misfit
from flame.policies.policy import Frozen

FIELD = "latency"
"""Key in a file of `flame calibrate`, and field of `World` with the name of the file."""

Quantiles = Annotated[tuple[NonNegativeFloat, ...], Field(min_length=2)]


class Law(Frozen):
    """Quantiles in seconds, at equal steps from 0 to 1; all 0 if there is a testbed."""

    legs_s: Quantiles
    hold_s: Quantiles
    eval_s: Quantiles = (0.0, 0.0)
    testbed: Testbed | None = None

    @field_validator("legs_s", "hold_s", "eval_s")
    @classmethod
    def _rises(cls, law: tuple[float, ...]) -> tuple[float, ...]:
        if any(after < before for before, after in pairwise(law)):
            raise Misfit("quantiles must not decrease", "list them in ascending order")
        return law


def draw_ns(law: tuple[float, ...], *path: int | str) -> int:
    """Return ns drawn from `law`. They depend only on `path`."""
    place = uniform(*path) * (len(law) - 1)
    below = min(int(place), len(law) - 2)
    return seconds(law[below] + (place - below) * (law[below + 1] - law[below]))


def read_law(path: str) -> Law:
    """Read the distributions from a file. Raises ConfigError."""
    held: Any = read(path, FIELD)
    if not isinstance(held, dict) or not held.keys() & {FIELD, "testbed"}:
        raise ConfigError(
            f"`{FIELD}`: `{Path(path).name}` has no measured latencies",
            "create it from a real run: `flame calibrate RUN`",
        )
    try:
        if "testbed" in held:
            testbed = Testbed.model_validate(held["testbed"] or {})
            return Law(legs_s=(0, 0), hold_s=(0, 0), testbed=_noting_strays(testbed, held))
        return Law.model_validate(held[FIELD])
    except ValidationError as error:
        fault = error.errors()[0]
        place = ".".join(map(str, ("testbed" if "testbed" in held else FIELD, *fault["loc"])))
        raise ConfigError(
            f"`{place}` of `{Path(path).name}`: {fault['msg']}",
            "correct it, or create the file again: `flame calibrate RUN`",
        ) from None


def _noting_strays(testbed: Testbed, held: dict[str, Any]) -> Testbed:
    """Add a warning for each part of a testbed that its file has beside `testbed`."""
    parts = [name for name in Testbed.model_fields if name != "measured"]  # 0.3 had that beside it
    strays = [f"`{name}` has no effect: move it into `testbed`" for name in parts if name in held]
    return testbed.model_copy(update={"warnings": (*testbed.warnings, *strays)})


def read_testbed(path: str) -> Testbed:
    """Read the testbed of a file. Raises ConfigError."""
    testbed = read_law(path).testbed
    if testbed is None:
        raise ConfigError(
            f"`{Path(path).name}` has only the lateness of one condition, and no testbed",
            "calibrate with free runs: `flame run --free`, then `flame calibrate RUN`",
        )
    return testbed
