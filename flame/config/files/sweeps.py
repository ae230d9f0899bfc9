"""Sweeps in experiments.yaml: the conditions of an experiment at the points of a grid or a list.

sweeps:
  alpha-and-bins:
    about: how skewed clients and long bins interact
    run_set: learn
    only: [fwdllm]                        # default: all its baselines
    seeds: [1, 2]                         # default: its own
    grid: {partition.alpha: [0.1, 1.0], max_bins: [4, 8]}
    # or: list: [{partition.alpha: 0.1, max_bins: 4}, {partition.alpha: 1.0}]
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from math import prod
from typing import Any

from flame.config.condition import Condition
from flame.config.fingerprint import run_fp
from flame.config.layers import Patch
from flame.core.input_limits import MAX_POINTS, MAX_RUNS
from flame.errors import ConfigError, check_mapping, shown

KEYS = ("about", "grid", "list", "only", "run_set", "seeds")

Point = Mapping[str, Any]
"""Fields, written as `a.b.c`, and their values."""


@dataclass(frozen=True, slots=True)
class SweepSpec:
    """One sweep.

    only, seeds: None for all of the experiment.
    axes: a point is made of one entry of each. A `list` is a single axis.
    """

    name: str
    about: str
    run_set: str
    only: Sequence[str] | None
    seeds: Sequence[int] | None
    axes: Sequence[Sequence[Point]]

    @property
    def points(self) -> tuple[Point, ...]:
        """All points, in order. Raises ConfigError if they are too many, or one is repeated."""
        return points_of(self.axes, f"sweeps.{self.name}")

    @property
    def fields(self) -> list[str]:
        """All fields that any point sets, in order."""
        return list(dict.fromkeys(field for axis in self.axes for point in axis for field in point))


def points_of(axes: Sequence[Sequence[Point]], where: str) -> tuple[Point, ...]:
    """Combine one entry of each axis. Raises ConfigError for too many points, or a repeated one."""
    count = prod(map(len, axes))
    if count > MAX_POINTS:
        many = f"{count:,}" if count < 10**15 else "over 10^15"
        what = f"`{where}` has {many} points, and the limit is {MAX_POINTS:,}"
        raise ConfigError(what, "use fewer values, or split it into several sweeps")
    points = tuple(
        {field: value for entry in entries for field, value in entry.items()}
        for entries in product(*axes)
    )
    if (twice := repeated(points)) is not None:
        what = f"`{where}` has the point `{describe_point(twice)}` twice"
        raise ConfigError(what, "list each once")
    return points


def limit_runs(where: str, runs: int) -> None:
    """Raises ConfigError. Call it before any condition is made."""
    if runs > MAX_RUNS:
        what = f"`{where}` has over {MAX_RUNS:,} runs, which is the limit"
        raise ConfigError(what, "split it, or use fewer seeds")


def sweep(name: str, block: Mapping[str, Any]) -> SweepSpec:
    """Parse a block of the section. Raises ConfigError."""
    where = f"sweeps.{name}"
    run_set = block.get("run_set")
    if not isinstance(run_set, str):
        raise ConfigError(f"`{where}.run_set` is {shown(run_set)}", "set the experiment to sweep")
    if ("grid" in block) == ("list" in block):
        raise ConfigError(
            f"`{where}` has {'both `grid` and `list`' if 'grid' in block else 'no points'}",
            "give one, `grid` or `list`",
        )
    axes = (
        grid_axes(block["grid"], f"{where}.grid")
        if "grid" in block
        else [_list(block["list"], f"{where}.list")]
    )
    return SweepSpec(
        name,
        str(block.get("about", "")),
        run_set,
        block.get("only"),
        block.get("seeds"),
        axes,
    )


def repeated(values: Sequence[Any]) -> Any:
    """Return the first plain value that comes twice, or None."""
    first: dict[str, int] = {}
    for place, value in enumerate(values):
        if first.setdefault(json.dumps(value, sort_keys=True, default=repr), place) != place:
            return value
    return None


def patches(where: str, point: Point) -> list[Patch]:
    """Return a point as patches of a condition."""
    return [
        Patch(tuple(field.split(".")), value, f"{field}: {shown(value)} of {where}")
        for field, value in point.items()
    ]


def describe_point(point: Point) -> str:
    """Format a point as `a.b=1 c=2`; policies as `c=sgd(lr 0.1)`, lists as `c=variance(threshold
    0.3)+cap(max 3)`.
    """
    return " ".join(f"{field}={_short(value)}" for field, value in point.items())


def _short(value: Any) -> str:
    if isinstance(value, list) and any(isinstance(each, Mapping | str) for each in value):
        return "+".join(map(_short, value))
    if not isinstance(value, Mapping):
        return str(value)
    rest = ", ".join(f"{key} {_short(inner)}" for key, inner in value.items() if key != "type")
    return f"{value.get('type', '')}({rest})" if rest else str(value.get("type", "()"))


def check_apart(where: str, swept: Sequence[tuple[Point, Condition]]) -> None:
    """Raise ConfigError if two points give the same condition, since a finished run would count for
    only one of them.
    """
    seen: dict[str, Point] = {}
    for point, condition in swept:
        twin = seen.setdefault(run_fp(condition), point)
        if twin is not point:
            raise ConfigError(
                f"`{where}`: the points `{describe_point(twin)}` and"
                f" `{describe_point(point)}` give the same condition, run_fp {run_fp(condition)}",
                "remove one of them: they differ only by a default, or by a time limit"
                " (`limits`), which changes no result",
            )


def grid_axes(given: Any, where: str) -> list[list[Point]]:
    """Return an axis for each setting of a grid. Raises ConfigError."""
    axes = check_mapping(given, where)
    for field, values in axes.items():
        if not isinstance(values, list) or not values:
            raise ConfigError(
                f"`{where}.{field}` is {shown(values)}", f"list its values: `{field}: [..., ...]`"
            )
    if not axes:
        raise ConfigError(
            f"`{where}` is empty", "set at least one field, such as `partition.alpha: [0.1, 1.0]`"
        )
    return [[{field: value} for value in values] for field, values in axes.items()]


def _list(given: Any, where: str) -> list[Point]:
    if not isinstance(given, list) or not given:
        raise ConfigError(
            f"`{where}` is {shown(given)}", "list its points: `list: [{partition.alpha: 0.1}]`"
        )
    return [check_mapping(point, f"{where}.{number}") for number, point in enumerate(given)]
