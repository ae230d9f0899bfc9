"""Tells the user of tables in a folder that aren't read, although they seem to be data.

Only training on held-out files beside others is a mistake. The rest may be meant, and is logged.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from flame.data.leakage import NAME_THE_DATA
from flame.data.text_files import Say
from flame.data.train_test_files import (
    HELD_OUT,
    HasData,
    are_held_out,
    is_named_for_training,
    listed,
    own_tables,
    split_named,
)
from flame.folders import in_order
from flame.system.warning import Doubt, Notice, Refusal, tell


def log(text: str | Doubt) -> None:
    tell(Notice(str(text), topic="settings"))  # a run or a study gives such a notice once


def point_out_folders(
    path: Path, read: Sequence[Path], others: Sequence[Path], has_data: HasData, warn: Say = log
) -> None:
    """Name subfolders of data. others: all files that are accounted for.

    warn: is given by a caller that trains on `read`. A mere reader may well want its test set.
    """
    if not path.is_dir() or not own_tables(path):
        return
    is_held_out = read[0].parent == path and are_held_out(read)
    used = {folder for file in others for folder in file.resolve().parents}
    for folder in _subfolders(path):
        if folder.resolve() in used or not (is_held_out or split_named(folder)):
            continue
        if not (files := _tables_near(folder)):
            continue
        if is_held_out and (folder.name == "train" or has_data(files)):
            what = (
                f"`{folder}` is passed over, and the rows are those of {listed(read)}, which is"
                " named as held out"
            )
            warn(Refusal(what, NAME_THE_DATA))
            return
        if not is_held_out and has_data(files):
            log(f"`{folder}` is passed over, since `{path}` has tables itself; give it by name")
        elif is_held_out and split_named(folder) == "train":
            log(f"`{folder}` is passed over, since its tables are unreadable or lack the columns")


def point_out_unnamed(read: Sequence[Path]) -> None:
    """Name files such as `extra.csv`, which are read with `train.csv`."""
    unnamed = [file for file in read if not is_named_for_training(file)]
    if 0 < len(unnamed) < len(read) and not split_named(unnamed[0].parent):
        log(f"{listed(unnamed)} is trained on too, since its name gives no split")


def point_out_splits(folder: Path, loaded: Iterable[str]) -> None:
    """Name a file such as `test.parquet`, which the `datasets` library ignores beside `train/`."""
    lacking = set(HELD_OUT).difference(split_named(Path(name)) for name in loaded)
    if files := [
        file for file in in_order(folder.glob("*.parquet")) if split_named(file) in lacking
    ]:
        log(f"{listed(files)} is passed over; put it into a folder of its split, such as `test/`")


def _subfolders(folder: Path) -> list[Path]:
    return in_order(filter(Path.is_dir, folder.glob("[!.]*")))


def _tables_near(folder: Path) -> list[Path]:
    """Return its tables, or else those of its first subfolder that has some."""
    with suppress(OSError):  # such as `lost+found`
        return own_tables(folder) or next(filter(None, map(own_tables, _subfolders(folder))), [])
    return []
