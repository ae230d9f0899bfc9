"""The field's usual table: algorithms down, and settings such as data set and alpha across.

Only rows with the same data, devices and stop rules compete for bold.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from flame.analysis.measures import COLUMN_TITLES, MEASURES
from flame.analysis.run_settings import (
    COMMON,
    OF_AN_ALGORITHM,
    as_text,
    describe,
    listed,
    sort_key,
    value_of,
)
from flame.analysis.tables.notes import notes_on_units
from flame.analysis.tables.paper_table import NumberColumn, Table
from flame.analysis.tables.row_names import ABSENT, Label
from flame.analysis.tuning.best_settings import Seeds, with_equal_inputs
from flame.config.checks.differences import is_below
from flame.core.metric_direction import how_to_declare
from flame.errors import ConfigError
from flame.store.reported_runs import with_outdated_rules

TUNED, CODE_COLUMN = "tuned", "code"


def in_bold(table: Table, arms: Sequence[Seeds]) -> Table:
    """Return a table with a row for each arm, in which the best of each column is bold."""
    contests, notes = _contests(dict(enumerate(arms)))
    measures = [replace(each, contests=contests) for each in table._measures]
    notes = [*table.notes, *notes, *_without_direction(measures)]
    notes += [note for note in _on_unequal_terms(measures) if note not in notes]
    return Table(table._labels, measures, notes, table._is_async, table._renamed)


def in_columns(
    table: Table, arms: Sequence[Seeds], names: Sequence[str], *, bold: bool = True
) -> Table:
    """Turn a table with a row for each arm into one with these settings across.

    Raises ConfigError if two arms would share a cell, or if labels would be lost.
    """
    if "baseline" in names and any("baseline" in cells for cells in table._renamed):
        raise ConfigError("`labels` rename rows, but the baselines go across", "leave out one")
    settings = [arm[0].settings for arm in arms]
    groups = [tuple(_title(name, value_of(each, name)) for name in names) for each in settings]
    labels = [_label(label, arm, names) for label, arm in zip(table._labels, arms, strict=True)]
    cells = [(group, label.get("baseline")) for group, label in zip(groups, labels, strict=True)]
    shown = {"baseline", CODE_COLUMN, *_varying(labels, cells)}
    shown |= {name for name in _varying(labels, groups) if is_below(name, COMMON)}
    hidden = [*_varying(labels, [label.get("baseline") for label in labels])]

    rows, places = dict[str, Label](), defaultdict[str, dict[tuple[str, ...], int]](dict)
    for place, (label, group) in enumerate(zip(labels, groups, strict=True)):
        row = {name: value for name, value in label.items() if name in shown}
        rows[key := as_text(row)] = row
        if places[key].setdefault(group, place) != place:
            what = f"`{settings[place]['baseline']}` has several winners at `{' '.join(group)}`"
            raise ConfigError(what, "keep one with `--where`")
    order = sorted(range(len(arms)), key=lambda at: [sort_key(settings[at].get(n)) for n in names])
    measures, notes = list[NumberColumn](), [*table.notes]
    for group in dict.fromkeys(groups[at] for at in order):
        column = [row.get(group) for row in places.values()]
        rivals = {row: arms[at] for row, at in enumerate(column) if at is not None}
        contests, remarks = _contests(rivals if bold else {})
        measures += [
            replace(_column(each, group, column), contests=contests) for each in table._measures
        ]
        notes += remarks
    notes += _on_unequal_terms(measures)
    notes = [*dict.fromkeys(notes), *_without_direction(table._measures if bold else ())]
    counts = [sorted({len(arms[at]) for at in row.values()}) for row in places.values()]
    seeds = [each[0] if len(each) == 1 else f"{each[0]} to {each[-1]}" for each in counts]
    if hidden := [name for name in hidden if name not in shown]:
        notes = [*notes, f"the columns also differ in `{'`, `'.join(hidden)}`"]
    return Table(
        [{**row, "seeds": n} for row, n in zip(rows.values(), seeds, strict=True)],
        measures,
        notes,
        table._is_async,
        [
            _renamed_row(row, [table._renamed[at] for at in its.values()])
            for row, its in zip(rows.values(), places.values(), strict=True)
        ],
    )


def _renamed_row(row: Label, of_arms: Sequence[Mapping[str, str]]) -> dict[str, str]:
    """Return the renamed cells of a row from those of its arms. Raises ConfigError."""
    if len(names := {cells["baseline"] for cells in of_arms if "baseline" in cells}) > 1:
        what = f"`labels` call one row `{'` and `'.join(sorted(names))}`"
        raise ConfigError(what, f"give `{row['baseline']}` one label for all its columns")
    return {name: text for cells in of_arms for name, text in cells.items() if name in row}


def _without_direction(measures: Sequence[NumberColumn]) -> list[str]:
    return [
        f"no `{each.key}` is bold, since its direction is unknown; {how_to_declare(each.key)}"
        for each in measures
        if not any(each.signs) and each.key not in (*MEASURES, *COLUMN_TITLES)
    ]


def _on_unequal_terms(measures: Sequence[NumberColumn]) -> list[str]:
    rivals = ([each.scales[row] for row in rows] for each in measures for rows in each.contests)
    return [*dict.fromkeys(note for scales in rivals for note in notes_on_units(scales))]


def _contests(arms: Mapping[int, Seeds]) -> tuple[list[list[int]], list[str]]:
    """Group the rows of a column by data, devices and stop rules. Also returns a note on that."""
    arms = {row: arm for row, arm in arms.items() if not arm[0].has_earlier_code}
    arms = {row: arm for row, arm in arms.items() if not any(run.meaning.accident for run in arm)}
    outdated = with_outdated_rules([run for arm in arms.values() for run in arm])
    arms = {row: arm for row, arm in arms.items() if outdated.isdisjoint(arm)}
    runs = [arm[0] for arm in arms.values()]
    free = [*OF_AN_ALGORITHM, *(name for run in runs if run.winner for name in run.winner.tuned)]
    varying = _varying([run.settings for run in runs], [None] * len(runs))
    unlike = [name for name in varying if is_below(name, COMMON) and not is_below(name, free)]
    alike = defaultdict[str, list[Seeds]](list)
    for arm in arms.values():
        alike[describe(arm[0].settings, unlike)].append(arm)
    notes = [f"only rows with the same {listed(unlike)} compete for bold"] if unlike else []
    groups = (group for each in alike.values() for group in with_equal_inputs(each))
    return [[row for row in arms if arms[row] in group] for group in groups], notes


def _title(name: str, value: Any) -> str:
    """A name speaks for itself, and a number needs its setting."""
    if isinstance(value, str):
        return value.removeprefix("__main__:")
    return f"{name.rpartition('.')[2]}={ABSENT if value is None else as_text(value)}"


def _label(label: Label, arm: Seeds, across: Sequence[str]) -> Label:
    tuned = arm[0].winner.tuned if arm[0].winner else ()
    kept = (name for name in label if name not in (*across, "seeds"))
    return {name: TUNED if is_below(name, tuned) else label[name] for name in kept}


def _varying(labels: Sequence[Label], keys: Sequence[object]) -> Iterator[str]:
    """Yield the settings that differ among labels with the same key."""
    for name in dict.fromkeys(name for label in labels for name in label):
        values = (as_text(label.get(name)) for label in labels)
        if len({*zip(keys, values, strict=True)}) > len({*keys}):
            yield name


def _column(
    measure: NumberColumn, group: tuple[str, ...], places: Sequence[int | None]
) -> NumberColumn:
    def pick(by_arm: Sequence[Any], absent: Any = None) -> list[Any]:
        return [absent if at is None else by_arm[at] for at in places] if by_arm else []

    return replace(
        measure,
        key=f"{' '.join(group)} {measure.key}",
        group=group,
        signs=pick(measure.signs, 0),
        values=pick(measure.values, ()),
        differences=pick(measure.differences),
        speed_ups=pick(measure.speed_ups),
        missed=pick(measure.missed),
        spent=pick(measure.spent, ()),
        spans=pick(measure.spans),
        scales=pick(measure.scales, {}),
    )
