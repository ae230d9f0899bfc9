"""The files of a table, and which of them are its training, validation and test rows.

As on Hugging Face, a word in the name of a file or a folder gives its split: `train.csv`,
`dev.jsonl`, `test-00000-of-00002.parquet`, `test/`. So do `testset.csv` and `newsTestData.csv`.

Some names only hint at held-out rows: `validate.csv`, `held_out.csv`, `test-dev.csv`. Beside a file
for training, these are the validation set. If there is one already, they are the split `held_out`,
which nothing uses by itself. Without a file for training they may be a client's, and are unnamed.
"""

import re
from collections import Counter
from collections.abc import Callable, Sequence
from glob import escape, glob
from hashlib import file_digest
from pathlib import Path

from flame.errors import ConfigError
from flame.folders import check_access, in_order

ENDINGS = ((".arrow", ".parquet"), (".jsonl", ".ndjson"), (".csv", ".tsv"), (".json",))
"""The files of a folder, or of a split in it, are those of the first kind that it has.

Only their rows show whether others add to them (`flame.data.mixed_formats`).
"""
COMPRESSED = (".gz", ".bz2", ".xz", ".zst")
WORDS = {
    "train": {"train", "training"},
    "validation": {"validation", "valid", "val", "dev"},
    "test": {"test", "testing", "eval", "evaluation", "holdout", "heldout"},
}
HELD_OUT = ("validation", "test")
HINTED = "held_out"

HasData = Callable[[Sequence[Path]], bool]
"""Says whether the tables of a subfolder are data, and not logs or results."""


def files_of(path: Path) -> list[Path]:
    """Return all tables of a file, a folder or a pattern. Raises ConfigError if there are none."""
    check_access(path)
    if path.is_dir():
        found = _tables_in(path)
    elif path.exists():
        found = [path]
    else:
        matches = map(Path, glob(str(path)))
        found = [file for file in matches if not (file.is_dir() or file.name.startswith("cache-"))]
    if not found:
        raise ConfigError(
            f"`{path}` can't be read: {'it has no tables' if path.is_dir() else 'No such file'}",
            "give a CSV, JSON lines or Parquet file, or a folder that has some (of a dataset with"
            " splits, the folder of one split)",
        )
    return sorted(found, key=Path.as_posix)


def are_named_as_data(files: Sequence[Path]) -> bool:
    """The `HasData` that reads no file: `train/` has data, and `training_logs/` hasn't."""
    return bool(split_named(files[0].parent)) and not _title(files[0].parent)


def splits_of(path: Path, has_data: HasData = are_named_as_data) -> dict[str, list[Path]]:
    """Return the files of each split, if `path` is a folder that has several splits.

    Its own tables come before subfolders, unless all are held out and a subfolder is for training.
    """
    if not path.is_dir():
        return {}
    own = own_tables(path)
    if not are_held_out([file for file in own if not _is_hinted(file)]):
        return by_split(own)
    found: dict[str, list[Path]] = {}
    for file in own:
        found.setdefault(split_named(file) or HINTED, []).append(file)
    for folder in in_order(filter(Path.is_dir, path.iterdir())):
        split = split_named(folder)
        files = _tables_in(folder) if split and split not in map(split_named, own) else []
        if files and (not own or has_data(files)):
            found.setdefault(str(split), []).extend(files)
    return _with_validation(found) if "train" in found or not own else by_split(own)


def own_tables(folder: Path) -> list[Path]:
    """Return the tables of all splits that lie in the folder itself."""
    tables = _tables_in(folder)
    return [*tables, *_further_splits(folder, tables)]


def are_held_out(files: Sequence[Path]) -> bool:
    """Whether all files are named for validation or testing."""
    return all(split_named(file) in HELD_OUT for file in files)


def files_to_test_on(path: Path) -> list[Path]:
    """Return the files of a test table: of a folder with splits `test`, or else `validation`."""
    splits = splits_of(path, has_data=lambda files: False)  # its own tables come first
    return splits.get("test") or splits.get("validation") or files_of(path)


def by_split(files: Sequence[Path]) -> dict[str, list[Path]]:
    """Group files of several splits; empty if they are of one. Unnamed ones are for training."""
    found = grouped(files)
    return found if len(found) > 1 else {}


def grouped(files: Sequence[Path]) -> dict[str, list[Path]]:
    """Group files by their splits, even if they have only one."""
    found: dict[str, list[Path]] = {}
    has_training = any(map(is_named_for_training, files))
    for file in files:
        found.setdefault(_split_of(file, has_training), []).append(file)
    return _with_validation(found)


def _split_of(file: Path, has_training: bool) -> str:
    return HINTED if has_training and _is_hinted(file) else split_named(file) or "train"


def _with_validation(splits: dict[str, list[Path]]) -> dict[str, list[Path]]:
    if HINTED in splits and "validation" not in splits:
        splits["validation"] = splits.pop(HINTED)
    return splits


def is_named_for_training(file: Path) -> bool:
    """Whether its name has a word for training, as also that of `train_val.csv` has."""
    return bool(_words(file) & WORDS["train"])


def _is_hinted(file: Path) -> bool:
    words = _words(file)
    has_word = words & {"validate", *WORDS["validation"], *WORDS["test"]}
    has_hint = bool(has_word) or words >= {"held", "out"} or words >= {"hold", "out"}
    return has_hint and not split_named(file) and not is_named_for_training(file)


def split_named(path: Path) -> str | None:
    """Return the split that the name of a file or folder states, if it states exactly one."""
    words = _words(path)
    named = [split for split, spellings in WORDS.items() if words & spellings]
    return named[0] if len(named) == 1 else None


def other_splits(path: Path, split: str | None) -> dict[str, tuple[Path, str | None]]:
    """Return the path and the `split=` of each other split of the same data set.

    That of `pets/test` is `pets/train`, and that of `test-0.parquet` is `train-*.parquet`. Data
    that aren't for validation or testing have none.
    """
    if split is not None:
        is_held_out = split in (*HELD_OUT, HINTED)
        names = splits_of(path) or by_split(files_of(path)) if is_held_out else {}
        return {name: (path, name) for name in names if name != split}
    place = path.absolute()
    for part in (place.parent, place):
        own = split_named(part)
        if own not in HELD_OUT or not part.parent.is_dir():
            continue
        found: dict[str, tuple[Path, str | None]] = {}
        for other in in_order(part.parent.iterdir()):
            name = split_named(other)
            if name and name != own and _title(other) == _title(part):
                found.setdefault(name, (_like(place, part, other), None))
        if "train" in found:
            return found
    return {}


def _like(place: Path, part: Path, other: Path) -> Path:
    """Return what is to `other` as `place` is to its `part` that names a split."""
    if other.is_dir():
        return other / place.name if part != place and (other / place.name).is_dir() else other
    pattern = re.sub(r"\d+", "*", escape(other.name))
    shards = [file for file in other.parent.glob(pattern) if _title(file) == _title(other)]
    return Path(escape(str(other.parent)), pattern) if len(shards) > 1 else other


def _words(path: Path) -> set[str]:
    parts = re.split(r"[\W\d_]+|(?<=[a-z])(?=[A-Z])", path.name)
    return {part.lower().removesuffix("set").removesuffix("data") for part in parts}


def _title(path: Path) -> set[str]:
    """Return the words of a name that neither give its split, nor number its shard."""
    return _words(path).difference(*WORDS.values(), ("", "of"))


def one_file_of_each_set(files: Sequence[Path]) -> list[Path]:
    """Shards are one set, but `dev_matched.tsv` and `dev_mismatched.tsv` are two."""
    places = (each if split_named(each) or _is_hinted(each) else each.parent for each in files)
    return [*{re.sub(r"-[\da-f]{8,}|\d+", "", each.name): each for each in places}.values()]


def copies_among(files: Sequence[Path]) -> dict[Path, Path]:
    """Return each file that has the bytes of another one of its split, with that other one."""
    sizes = {file: file.stat().st_size for file in files if file.is_file()}  # a pipe is read once
    counts, copies = Counter(sizes.values()), {}
    first: dict[tuple[str, bytes], Path] = {}
    # A copy's name is the longer one, as in `a - Copy.csv`.
    for file in sorted(sizes, key=lambda file: len(file.name)):
        if counts[sizes[file]] > 1:
            with file.open("rb") as opened:
                digest = file_digest(opened, "sha256").digest()
            split = split_named(file) or split_named(file.parent) or "train"
            if (original := first.setdefault((split, digest), file)) != file:
                copies[file] = original
    return copies


def listed(files: Sequence[Path]) -> str:
    """Name some files in a message."""
    more = f" and {len(files) - 1} more" if len(files) > 1 else ""
    return f"`{files[0]}`{more}"


def _tables_in(folder: Path) -> list[Path]:
    return next(filter(None, tables_by_kind(folder)), [])


def _further_splits(folder: Path, tables: Sequence[Path]) -> list[Path]:
    """Return the files of splits that `tables` lack, such as `test.csv` beside `train.jsonl`."""
    further: list[Path] = []
    for files in tables_by_kind(folder):
        has_training = any(map(is_named_for_training, (*tables, *further, *files)))
        covered = {_split_of(file, has_training) for file in (*tables, *further)}
        further += [
            file
            for file in files
            if _split_of(file, has_training) not in covered and not _may_be_no_data(file)
        ]
    return further


def _may_be_no_data(file: Path) -> bool:
    """Such as `info.json`, or `validate_log.csv` beside data of another kind."""
    title = _title(Path(file.name.partition(".")[0])) - {"validate", "held", "hold", "out"}
    is_metadata = split_named(file) is None and ending_of(file) == ".json"
    return is_metadata or (_is_hinted(file) and bool(title))


def tables_by_kind(folder: Path) -> list[list[Path]]:
    """Return the tables of a folder for each of `ENDINGS`, and then the compressed ones."""
    if (folder / "dataset_dict.json").exists():
        return []
    # `Dataset.map` leaves caches there.
    inside = [file for file in folder.iterdir() if not file.name.startswith((".", "cache-"))]
    inside.sort(key=str)
    compressed = [file for file in inside if file.suffix.lower() in COMPRESSED]
    plain = [file for file in inside if file.suffix.lower() not in COMPRESSED]
    # Compressed files come last: beside plain ones of their split, they are mostly copies.
    return [
        [file for file in files if ending_of(file) in kind]
        for files in (plain, compressed)
        for kind in ENDINGS
    ]


def ending_of(file: Path) -> str:
    """Return `.csv` for `test.csv` and for `test.csv.gz`."""
    name = Path(file.name.lower())
    return Path(name.stem).suffix if name.suffix in COMPRESSED else name.suffix
