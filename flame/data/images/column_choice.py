"""Chooses the columns of a table of images that have the files, the labels and the splits."""

from pathlib import Path

import polars as pl

from flame.data.text_files import Say, plain_name
from flame.data.train_test_files import WORDS, split_named
from flame.errors import ConfigError

LABELS = ("label", "labels", "class", "target", "y")


def choose(
    name: str, setting: str, given: str | None, likely: list[str], possible: list[str]
) -> str:
    """Return the column that is given, or else the only likely one."""
    fitting = likely if given is None else spelled_as(given, possible)
    if len(fitting) == 1:
        return fitting[0]
    if not possible:
        raise ConfigError(
            f"`{name}` has no column of {setting}s",
            "give a data set whose features are an `Image` and a class for it",
        )
    what = (
        f"has no column `{given}` of {setting}s" if given else f"doesn't say which is the {setting}"
    )
    choices = possible if given or not likely else likely
    raise ConfigError(f"`{name}` {what}", f"set `task.{setting}` to one of {', '.join(choices)}")


def spelled_as(given: str, columns: list[str]) -> list[str]:
    """Return the column of this name, or else those that differ only in case and spaces."""
    alike = [each for each in columns if plain_name(each) == plain_name(given)]
    return [given] if given in alike else alike


def splits_in(name: str, table: pl.DataFrame, given: str | None, say: Say) -> pl.Series | None:
    """Return the column that names each row's split; None if none does. Raises ConfigError."""
    table = table.select(pl.exclude(pl.Binary, pl.Duration).cast(pl.String))
    if given is not None:
        return table[choose(name, "split", given, [], table.columns)]
    roles = {column.name: found for column in table if (found := _roles_in(column))}
    called_split = spelled_as("split", table.columns)
    if not roles and len(partly := [*filter(_names_splits, table)]) == 1:
        return partly[0]
    if not roles:
        for column in (each for each in called_split if table[each].n_unique() > 1):
            say(
                f"the column `{column}` of `{name}` isn't used, as it has other values than"
                f" `train`, `validation` and `test`: {first_values(table[column])};"
                f" `task.split: {column}` would use it"
            )
        return None
    first = min(roles, key=lambda each: (each not in called_split, table[each].n_unique()))
    if others := [each for each in roles if roles[each] != roles[first]]:
        say(f"`{first}` gives the splits of `{name}`; `task.split` may also be {', '.join(others)}")
    return table[first]


def rows_by_split(name: str, splits: pl.Series, say: Say) -> dict[str, list[int]]:
    """Return the rows of each split, in the order in which the splits first occur."""
    rows = {each: (splits == each).arg_true().to_list() for each in _names_in(splits)}
    used = sum(len(found) for each, found in rows.items() if split_named(Path(each)))
    if used < len(splits):
        say(f"{len(splits) - used} images of `{name}` are in no split, and are left out")
    return rows


def held_out_values(column: pl.Series) -> list[str]:
    """Return the values that name a test or validation split, if another one names `train`.

    Among classes, `freight train` and `test tube` don't count.
    """
    roles = {each: split_named(Path(each)) for each in _names_in(column)}
    named = [each for each in roles if roles[each]]
    if 2 * len(named) < len(roles):
        named = [each for each in named if each.lower() in WORDS[str(roles[each])]]
    held_out = [each for each in named if roles[each] != "train"]
    return held_out if len(held_out) < len(named) < column.count() else []


def first_values(column: pl.Series) -> str:
    """List some of a column's values in a message."""
    values = _names_in(column)
    return ", ".join(values[:4]) + (", ..." if len(values) > 4 else "")


def _names_in(column: pl.Series) -> list[str]:
    return column.drop_nulls().unique(maintain_order=True).to_list()


def _names_splits(column: pl.Series) -> bool:
    """Whether it has the very words for training and for held-out rows, perhaps beside others."""
    values = {each.lower() for each in _names_in(column)}
    has_words = {split for split, words in WORDS.items() if values & words} > {"train"}
    return has_words and bool(held_out_values(column))


def _roles_in(column: pl.Series) -> list[str | None]:
    """Return each row's split, if all values name `train` or another, and some value repeats."""
    names = _names_in(column)
    if len(names) == column.count() or not all(split_named(Path(each)) for each in names):
        return []
    roles = {each: split_named(Path(each)) for each in names}
    return [*map(roles.get, column)] if {*roles.values()} > {"train"} else []
