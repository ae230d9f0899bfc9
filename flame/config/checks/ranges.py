"""Each number of a condition is 0, or its size is in the range of the first row that names it. Many
settings have a narrower range of their own. The ranges are far above real use, and don't apply to
the settings that your own classes declare, to `epochs` beside `steps` or `seconds`, nor to stored
runs.
"""

from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from functools import cache, lru_cache
from typing import Any, NamedTuple

from pydantic import BaseModel

from flame.errors import Misfit
from flame.policies.plugins import is_built_in

SMALLEST_FACTOR = 1e-6
ANY_NUMBERS = {"ranges": "unchecked"}
"""Validation context for the condition of a stored run."""


class AllowedRange(NamedTuple):
    """settings: patterns, each of which also stands for a setting that ends with it."""

    settings: str
    least: float
    most: float


WHOLE = (
    AllowedRange("seed stop.* batch_size eval.rows every max max_bins max_rejects", 1, 2**63),
    AllowedRange("*epochs probes candidates passes per_client r width tokens", 1, 10**6),
    AllowedRange("*", 1, 10**9),
)
REAL = (
    AllowedRange(
        "runtime_s wall_s cpu_s window_s", 1e-9, 1e15
    ),  # they are only compared with the clock
    AllowedRange("*_s seconds delays.values low high joins.* leaves.*", 1e-9, 1e9),
    AllowedRange("*_mbit time_scale factor", SMALLEST_FACTOR, 1e15),
    AllowedRange("backward jvp", 1e-38, 1e6),
    AllowedRange("lognormal.* spread q", 1e-38, 100),
    AllowedRange("*", 1e-38, 1e38),  # float32 has these
)


def range_misfit(condition: BaseModel) -> Misfit | None:
    """Name a number that is out of its range; None if there is none."""
    numbers = [*_numbers(condition, "")]
    has_other_limit = any(setting in ("method.steps", "method.seconds") for setting, _ in numbers)
    for setting, number in numbers:
        if setting == "method.epochs" and has_other_limit and number <= 2**63:
            continue
        _, least, most = range_of(setting, is_whole=isinstance(number, int))
        if number and not least <= abs(number) <= most:
            beyond = "too small" if abs(number) < least else "too large"
            return Misfit(
                f"`{setting}` is {beyond}", f"give a number between {least:g} and {most:g}"
            )
    return None


@lru_cache(maxsize=4096)
def range_of(setting: str, *, is_whole: bool) -> AllowedRange:
    """Return the range of a setting such as `method.lr`."""
    return next(
        row
        for row in (WHOLE if is_whole else REAL)
        if any(fnmatchcase(f".{setting}", f"*.{pattern}") for pattern in row.settings.split())
    )


def _numbers(value: Any, setting: str) -> Iterator[tuple[str, float]]:
    if isinstance(value, BaseModel):
        value = {name: part for name, part in value if name not in _unlimited(type(value))}
    if isinstance(value, Mapping):
        for name, part in value.items():
            yield from _numbers(part, f"{setting}.{name}".lstrip("."))
    elif isinstance(value, tuple | list):
        for part in value:
            yield from _numbers(part, setting)
    elif isinstance(value, int | float) and not isinstance(value, bool):
        yield setting, value


@cache
def _unlimited(kind: type[BaseModel]) -> frozenset[str]:
    """Return the user's settings: those of a plug-in, and a Flower client's. Also `changes`, whose
    values count in the conditions that they make.
    """
    of_flame = (base for base in kind.__mro__ if is_built_in(base))
    known = {name for base in of_flame for name in getattr(base, "model_fields", ())}
    return frozenset(kind.model_fields.keys() - known | {"config", "set"})
