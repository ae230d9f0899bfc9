"""Tells the user of tables in a folder that aren't read, although they seem to be data.

Only reading held-out files in place of others is a warning. The rest may be meant, and is logged.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path

from flame.data.files import Say
from flame.data.splits import (
    HELD_OUT,
    HasData,
    are_held_out,
    ending_of,
    listed,
    own_tables,
    split_named,
    tables_by_kind,
)
from flame.folders import in_order
from flame.system.warning import Notice, ScoreCaveat, tell


def point_out_folders(
    path: Path, read: Sequence[Path], others: Sequence[Path], has_data: HasData, say: Say
) -> None:
    """Name subfolders of data. read: the files to train on. others: all that are accounted for."""
    if not path.is_dir() or not own_tables(path):
        return
    is_held_out = read[0].parent == path and are_held_out(read)
    used = {folder for file in others for folder in file.resolve().parents}
    for folder in _subfolders(path):
        if folder.resolve() in used or not (is_held_out or split_named(folder)):
            continue
        files = _tables_near(folder)
        if is_held_out and files and (folder.name == "train" or has_data(files)):
            doubt = (
                f"`{folder}` is passed over, and the rows are those of {listed(read)}, which is"
                " named as held out; give the file or the subfolder that you mean"
            )
            say(ScoreCaveat(doubt))
            return
        if not is_held_out and has_data(files):
            _log(f"`{folder}` is passed over, since `{path}` has tables itself; give it by name")
        elif is_held_out and files and split_named(folder) == "train":
            _log(f"`{folder}` is passed over, since its tables are unreadable or lack the columns")


def point_out_siblings(read: Sequence[Path]) -> None:
    """Name files such as `north.csv.gz` or `site3.tsv.gz` beside `site1.csv`, but no copies."""
    for folder in dict.fromkeys(file.parent for file in read):
        if files := [*_siblings(folder)]:
            _log(
                f"{listed(files)} is passed over, since its folder has tables of another kind; save"
                " all alike, or give a pattern with `*`"
            )


def point_out_splits(folder: Path, loaded: Iterable[str]) -> None:
    """Name a file such as `test.parquet`, which the `datasets` library ignores beside `train/`."""
    lacking = set(HELD_OUT).difference(split_named(Path(name)) for name in loaded)
    if files := [
        file for file in in_order(folder.glob("*.parquet")) if split_named(file) in lacking
    ]:
        _log(f"{listed(files)} is passed over; put it into a folder of its split, such as `test/`")


def _siblings(folder: Path) -> Iterator[Path]:
    own = own_tables(folder)
    stems, endings = {*map(_stem, own)}, {*map(ending_of, own)}
    series = {re.sub(r"\d+", "*", stem) for stem in stems}
    for file in chain(*tables_by_kind(folder)):
        is_alike = ending_of(file) in endings or re.sub(r"\d+", "*", _stem(file)) in series
        if is_alike and _stem(file) not in stems:
            yield file


def _stem(file: Path) -> str:
    return file.name.lower().rpartition(ending_of(file))[0]


def _subfolders(folder: Path) -> list[Path]:
    return in_order(filter(Path.is_dir, folder.glob("[!.]*")))


def _tables_near(folder: Path) -> list[Path]:
    """Return its tables, or else those of its first subfolder that has some."""
    with suppress(OSError):  # such as `lost+found`
        return own_tables(folder) or next(filter(None, map(own_tables, _subfolders(folder))), [])
    return []


def _log(text: str) -> None:
    tell(Notice(text, topic="settings"))  # a run or a study gives such a notice once
