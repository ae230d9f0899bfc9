"""Numbers the classes of labels that are words, alike in all splits of a data set.

The sorted classes of the training split come first. A test split that lacks one of them would
otherwise move the numbers of all later ones, and a right answer would count as wrong.
"""

from collections.abc import Callable, Collection, Sequence
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from flame.data.splits import other_splits
from flame.errors import ConfigError, nearest
from flame.system.warning import warn_user

NamesIn = Callable[[Path, str | None], Collection[str]]
"""Reads the names of the classes from a path and a split."""
ALL_NAMES = "give the names of all classes as `classes=`"

_last_read: dict[Path, tuple[Path, dict[str, int]]] = {}
"""Below each folder, the path that was last read without `classes=`, and its numbers."""


def number_classes(
    names: Sequence[str],
    classes: Sequence[str] | None,
    path: Path,
    split: str | None,
    names_in: NamesIn,
) -> NDArray[np.int64]:
    """Return the number of each name among `classes`, or else among those of the data set.

    path, split: from where the names are.

    Raises ConfigError for a name that isn't among `classes`.
    """
    if classes is None or not len(classes):
        classes = _classes_of_data_set({*names}, path, split, names_in)
        _compare_with_neighbour(path, classes)
    known = {name: number for number, name in enumerate(classes)}
    for name in names:
        if name not in known:
            raise ConfigError(
                f"`{path}` has a class `{name}`, which `classes=` lacks",
                f"{nearest(name, list(known))}give all names there",
            )
    return np.array([known[name] for name in names], np.int64)


def _classes_of_data_set(
    own: set[str], path: Path, split: str | None, names_in: NamesIn
) -> list[str]:
    others = other_splits(path, split)
    if "train" not in others:
        return sorted(own)
    try:
        trained = sorted({*names_in(*others.pop("train"))})
        untrained = own.difference(trained)
        if not untrained:
            return trained
        later = own.union(*(names_in(*other) for other in others.values())).difference(trained)
    except ConfigError as error:
        what = f"the classes of `{path}` may have other numbers than in training, as {error.what}"
        warn_user(f"{what}; {ALL_NAMES}")
        return sorted(own)
    warn_user(
        f"`{path}` has the class `{min(untrained)}`, which the training split lacks, so it is"
        f" numbered after its {len(trained)} classes; for another order, {ALL_NAMES}"
    )
    return trained + sorted(later)


def _compare_with_neighbour(path: Path, classes: Sequence[str]) -> None:
    """Warn if data nearby, such as another client's, have numbered a class otherwise."""
    place = path.resolve()
    numbers = {name: number for number, name in enumerate(classes)}
    folders = place.parents[:2]
    nearby = [_last_read[folder] for folder in folders if folder in _last_read]
    _last_read.update(dict.fromkeys(folders, (place, numbers)))
    for other, theirs in nearby:
        moved = [name for name in classes if theirs.get(name, numbers[name]) != numbers[name]]
        if moved and other != place:
            warn_user(
                f"the class `{moved[0]}` has the number {numbers[moved[0]]} in `{path}`, but"
                f" {theirs[moved[0]]} in `{other}`; if both are for one model, {ALL_NAMES}"
            )
            return
