"""Exact comparison of two tables, with reports in the style of numpy.testing.

    equal_rows("accepted updates", "id {id}", real, sim)

The columns in braces are the key of a row, and the others its value. If several rows have the same
key, the last one counts. A report has the number and the share of the differences, the first five
with both values, and the largest absolute and relative difference of numbers.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from string import Formatter
from typing import Any, TypeGuard

import polars as pl

from parity.plot_data import SequenceExhibit
from parity.rung import Finding, failed, passed, skipped

SIM = ":sim"
"""Suffix of the simulation's columns."""
HERE = ":here"
NOTHING = "nothing"


def all_equal(reason: str, n: int) -> Finding:
    """Return a finding: none of `n` things differs."""
    return passed(reason, effect=0.0, tol=0.0, n=n)


def not_equal(
    reason: str, effect: float, n: int | None = None, detail: Sequence[str] = ()
) -> Finding:
    """Return the failure of a check that tolerates no difference."""
    return failed(reason, effect=float(effect), tol=0.0, n=n, detail=detail)


def equal_rows(what: str, place: str, real: pl.DataFrame, sim: pl.DataFrame) -> Finding:
    """Check that both tables have the same keys with the same values.

    what: what a row is, in the plural, such as `cycles`.
    place: text that names a row, with the key columns in braces.
    """
    keys = [name for _, name, _, _ in Formatter().parse(place) if name]
    values = [name for name in real.columns if name not in keys]
    both = _side_by_side(real, sim, keys)
    if not both.height:
        return skipped(f"no {what} to compare", n=0)
    parted = both.select(_apart(values))["apart"]
    exhibit = SequenceExhibit(what, parted.to_list())
    wrong, n = int(parted.sum()), both.height
    if not wrong:
        return replace(all_equal(f"{n} {what} equal", n), exhibit=exhibit)
    apart = both.filter(parted)
    first = {
        place.format(**row): (_value(row, values, ""), _value(row, values, SIM))
        for row in apart.head(SHOWN).rows(named=True)
    }
    detail = [f"{label}: {describe_difference(*sides)}" for label, sides in first.items()]
    detail += [f"and {wrong - len(first)} more"] if wrong > len(first) else []
    detail += _largest(apart, values)
    reason = f"{mismatch(wrong, n, what)}, first at {next(iter(first))}"
    return replace(not_equal(reason, wrong / n, n, detail), exhibit=exhibit)


def equal(what: str, real: Mapping[str, object], sim: Mapping[str, object]) -> Finding:
    """Like `equal_rows`, for values by labels such as `cycle 12`."""
    columns = {"label": [*real, *sim], "value": [*real.values(), *sim.values()]}
    both = pl.DataFrame(columns, schema_overrides={"label": pl.String}, strict=False)
    return equal_rows(what, "{label}", both.head(len(real)), both.tail(len(sim)))


def in_order(frame: pl.DataFrame) -> pl.DataFrame:
    """Add the column `number`, which counts the rows from 0."""
    return frame.with_row_index("number").with_columns(pl.col("number").cast(pl.Int64))


def _side_by_side(real: pl.DataFrame, sim: pl.DataFrame, keys: Sequence[str]) -> pl.DataFrame:
    """Join both tables: a row for each key, with the values of both runs and which run has it."""
    one, two = (_by_key(side, keys).with_columns(pl.lit(True).alias(HERE)) for side in (real, sim))
    two = two.rename({name: name + SIM for name in two.columns if name not in keys})
    if one.select(keys).equals(two.select(keys)):
        return one.hstack(two.drop(keys))
    return one.join(
        two, on=keys, how="full", coalesce=True, nulls_equal=True, maintain_order="left_right"
    )


def _by_key(side: pl.DataFrame, keys: Sequence[str]) -> pl.DataFrame:
    """Keep one row for each key: the last one, at the position of the first."""
    if side.select(keys).n_unique() == side.height:
        return side
    return side.group_by(keys, maintain_order=True).last().select(side.columns)


def _apart(values: Sequence[str]) -> pl.Expr:
    differ = [pl.col(name).ne_missing(pl.col(name + SIM)) for name in values]
    return pl.any_horizontal(pl.col(HERE).is_null(), pl.col(HERE + SIM).is_null(), *differ).alias(
        "apart"
    )


def _value(row: dict[str, Any], values: Sequence[str], end: str) -> object:
    """Return one run's value, a mapping if there are several, or NOTHING if it lacks the key."""
    if row[HERE + end] is None:
        return NOTHING
    return row[values[0] + end] if len(values) == 1 else {name: row[name + end] for name in values}


def _largest(apart: pl.DataFrame, values: Sequence[str]) -> list[str]:
    """Return a line with the largest absolute and relative difference, if numbers differ."""
    if len(values) != 1 or not apart.schema[values[0]].is_numeric():
        return []
    real, sim = (apart[values[0] + end].cast(pl.Float64) for end in ("", SIM))
    gaps = (real - sim).abs()
    if not gaps.count():
        return []
    absolute, relative = (each.drop_nulls().to_numpy().max() for each in (gaps, gaps / real.abs()))
    return [f"largest absolute difference {absolute:.6g}, relative {relative:.3g}"]


# ---- Values that differ between two runs, as text.


SHOWN = 5
"""How many differences are written out."""
MEMBERS = 8
"""How many elements of a list are written out."""


def mismatch(wrong: int, n: int, what: str) -> str:
    """Return text such as `3 of 47 cycles differ (6.4 %)`."""
    return (
        f"{wrong} of {n} {what} {'differs' if wrong == 1 else 'differ'}"
        f" ({100 * wrong / max(1, n):.1f} %)"
    )


def same(one: object, two: object) -> bool:
    """Return whether two values are equal. NaN equals NaN."""
    return one == two or (one != one and two != two)  # noqa: PLR0124


def show(value: object) -> str:
    """Return a value as text: `-` for None, lists in brackets without commas."""
    if value is None:
        return "-"
    if isinstance(value, Mapping):
        return ", ".join(f"{key} {show(item)}" for key, item in value.items())
    if _is_list(value):
        return f"[{' '.join(show(item) for item in value)}]"
    return str(value)


def show_both(real: Sequence[object], sim: Sequence[object]) -> tuple[str, str]:
    """Return two lists as text. Long lists are cut so that the first difference is visible."""
    if max(len(real), len(sim)) <= MEMBERS:
        return show(real), show(sim)
    parted = next(
        (place for place, (one, two) in enumerate(zip(real, sim, strict=False)) if one != two),
        min(len(real), len(sim)),
    )
    start = max(0, parted - 2)
    return _part(real, start), _part(sim, start)


def _part(members: Sequence[object], start: int) -> str:
    inside = " ".join(show(member) for member in members[start : start + MEMBERS])
    after = f" ... of {len(members)}" if start + MEMBERS < len(members) else ""
    return f"[{'... ' if start else ''}{inside}{after}]"


def describe_difference(real: object, sim: object) -> str:
    """Return both values as text; of two mappings only the first keys that differ."""
    if isinstance(real, Mapping) and isinstance(sim, Mapping):
        keys = [key for key in real if not same(real[key], sim.get(key))][:SHOWN]
        return "; ".join(f"{key} {describe_difference(real[key], sim.get(key))}" for key in keys)
    if _is_list(real) and _is_list(sim):
        real, sim = show_both(real, sim)
    return f"real {show(real)}   sim {show(sim)}"


def _is_list(value: object) -> TypeGuard[Sequence[object]]:
    return isinstance(value, Sequence) and not isinstance(value, str)
