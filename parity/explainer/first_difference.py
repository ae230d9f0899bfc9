"""Finds the first difference between two runs: in the rows they released, or in what followed."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import zip_longest
from typing import Any, Literal

from parity.derived.released import ReleasedRow, ReleasedUpdates, StepEffect, View

What = Literal["row", "content", "effects"]


@dataclass(frozen=True, slots=True)
class Parting:
    """The first difference.

    what: `row` for different rows, `content` for the same row with different content, `effects` for
        equal rows with different effects.
    index: number of the row; for `effects` of the last row before them, None if there is none.
    step: journal step of both runs, real first; None without a journal.
    effects: for `effects`, the first two that differ; None for a run that has no more.
    """

    index: int | None
    what: What
    real: ReleasedRow | None
    sim: ReleasedRow | None
    step: tuple[int | None, int | None]
    effects: tuple[StepEffect | None, ...] = ()


def first_unequal[Item: (ReleasedRow, StepEffect, dict[str, Any])](
    real: Iterable[Item], sim: Iterable[Item], is_same: Callable[[Item, Item], bool]
) -> tuple[int | None, Item | None, Item | None]:
    """Return the first place at which two sequences differ, and what each has there.

    The place is None if they are equal. Neither is read beyond it.
    """
    for place, (one, two) in enumerate(zip_longest(real, sim)):
        if one is None or two is None or not is_same(one, two):
            return place, one, two
    return None, None, None


def parting(real: ReleasedUpdates, sim: ReleasedUpdates, view: View) -> Parting | None:
    """Return the first difference between two sequences; None when they are equal."""
    index, one, two = first_unequal(real.rows, sim.rows, view.same_row)
    _, mine, theirs = first_unequal(real.effects(), sim.effects(), lambda a, b: a.plain == b.plain)
    # Other rows have other effects, so effects count only if they came before these rows.
    rows_before = [run.rows_until(each.step) for run, each in ((real, mine), (sim, theirs)) if each]
    if rows_before and (index is None or min(rows_before) <= index):
        index = min(rows_before) - 1 if min(rows_before) else None
        one, two = (None, None) if index is None else (real.rows[index], sim.rows[index])
        steps = _step(real, mine or one), _step(sim, theirs or two)
        return Parting(index, "effects", one, two, steps, (mine, theirs))
    if index is None:
        return None
    what: What = "content" if one and two and view.same_key(one.key, two.key) else "row"
    return Parting(index, what, one, two, (_step(real, one), _step(sim, two)))


def _step(sequence: ReleasedUpdates, at: ReleasedRow | StepEffect | None) -> int | None:
    return sequence.last if at is None else at.step
