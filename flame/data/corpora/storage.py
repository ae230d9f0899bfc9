"""Prepared data sets of texts, in `$FLAME_DATA` or `./data`.

    <name>/<name>_corpus.parquet    the corpus
    <name>/<name>_partition.h5      partitions that came with it, if any
    <name>/cache/                   what can be made again, such as token ids

FedNLP's `<name>_data.h5` is found too, also in FedNLP's own folders. It is slow to read, so the
cache has a Parquet copy.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from difflib import get_close_matches
from hashlib import file_digest
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from flame.data.corpora import fednlp
from flame.data.corpora.corpus import Corpus, save
from flame.data.corpora.sources import IN_WHEEL, KNOWN, Source, find_source
from flame.data.name_order import MISSING, spelling
from flame.data.text_files import Say, silent
from flame.errors import ConfigError
from flame.folders import data_folder
from flame.system.flame_source import cache_mark
from flame.system.quoting import shell_word

NAME = re.compile(r"\w[\w.-]{0,150}")
"""Of a data set: it names a folder, and files."""
ENDINGS = ("_corpus.parquet", "_data.h5")


@dataclass(frozen=True, kw_only=True)
class Prepared(Corpus):
    """A corpus, and its file."""

    path: Path

    @property
    def name(self) -> str:
        """The name of the data set."""
        return self.path.name.rpartition("_")[0]

    @property
    def folder(self) -> Path:
        """Its cache."""
        return self.path.parent / "cache"

    def token_ids(
        self, model: str, tokens: int, tokenize: Callable[[list[str]], NDArray[np.int32]]
    ) -> NDArray[np.int32]:
        """The array that `tokenize` makes of the texts the first time, such as ids and mask."""
        code = cache_mark("token ids")
        path = self.folder / f"ids-{self.digest[:16]}-{model}-{tokens}-{code}.npy"
        if not path.exists():
            made = tokenize(self.texts)
            try:
                save(path, made)
            except OSError:  # a folder that is only read
                return made
        return np.load(path, mmap_mode="r")  # type: ignore[no-any-return]


def read_prepared(path: Path) -> Prepared:
    """Read the file of a data set. Raises ConfigError."""
    if path.suffix != ".h5":
        return Prepared(**vars(Corpus.read(path)), path=path)
    with path.open("rb") as file:
        digest = file_digest(file, "blake2b").hexdigest()[:16]
    copy = path.parent / "cache" / f"{digest}-{cache_mark('copy of a corpus')}.parquet"
    try:
        corpus = Corpus.read(copy)
    except ConfigError:
        corpus = fednlp.read_corpus(path)
        with suppress(OSError):
            corpus.write(copy)
    return Prepared(**vars(corpus), path=path)


def find(name: str, folder: Path) -> Path:
    """The data file of `name`. Raises ConfigError with the prepared data sets."""
    for place in (folder / name, folder, folder / "data_files"):
        if path := _file_in(place, name):
            return path
    there = ", ".join(f"`{other}`" for other in present(folder)) or "none"
    how = (
        f"run `flame data prepare {name}`"
        if name in KNOWN
        else f"prepare it with `flame data prepare {shell_word(name)} --file FILE --text-col COLUMN"
        " --label-col COLUMN`"
    )
    raise ConfigError(
        f"data set `{name}` isn't in `{folder}`; it has {there}",
        f"{how}, or set FLAME_DATA to the folder that has it",
    )


def _file_in(place: Path, name: str) -> Path | None:
    return next(filter(Path.exists, (place / f"{name}{ending}" for ending in ENDINGS)), None)


def present(folder: Path) -> list[str]:
    """The names of the data sets that are prepared there."""
    patterns = [start + ending for start in ("*", "*/*") for ending in ENDINGS]
    return sorted({path.name.rpartition("_")[0] for each in patterns for path in folder.glob(each)})


def partition_file(data: Path) -> Path:
    """Where the partitions of a data file are."""
    name = f"{data.name.rpartition('_')[0]}_partition.h5"
    is_of_fednlp = data.parent.name == "data_files"
    return data.parent.parent / "partition_files" / name if is_of_fednlp else data.with_name(name)


def prepare(
    name: str,
    folder: Path | None = None,
    say: Say = silent,
    source: Source | None = None,
    origin: Path | None = None,
    partitions: Path | None = None,
) -> Path:
    """Prepare the data set `name` under `folder` (default: `data_folder()`), and return its file.

    source: makes the rows of a set that isn't known by name.
    origin: the folder that has the files of a known one.
    partitions: FedNLP's file of partitions of the same samples, which are added.

    A new data set appears whole or not at all; one that is there only gains partitions. Raises
    ConfigError for an unknown name, a failed download, or files that can't be used.
    """
    if source is not None and name in IN_WHEEL:
        raise ConfigError(f"`{name}` is the name of a known data set", "choose another `--name`")
    if not NAME.fullmatch(name):
        raise ConfigError(
            f"`{name}` can't be the name of a data set", "use letters, digits, `.`, `-` and `_`"
        )
    folder = folder or data_folder()
    path = _file_in(folder / name, name) or folder / name / f"{name}{ENDINGS[0]}"
    held = read_prepared(path) if path.exists() else None
    corpus = held if held and name in IN_WHEEL else (source or find_source(name, origin))(say)
    if held and (held.digest, held.owners) != (corpus.digest, corpus.owners):
        raise ConfigError(  # runs on a data set that changes under its name can't be compared
            f"`{path}` is there already, with other rows",
            "choose another name, or move that folder away first",
        )
    say(
        f"{name}: {len(corpus.train)} train and {len(corpus.test)} test rows,"
        f" {len(corpus.vocab)} classes"
    )
    for line in describe_classes(corpus):
        say(line)
    for line in map(str, corpus.doubts()):
        if line not in corpus.caveats:  # the reader has spoken of its splits
            say(f"warning: {line}")
    try:
        if partitions:
            for added in fednlp.copy_partitions(partitions, partition_file(path), corpus.index):
                say(f"partition {added}, taken over")
        if not held:
            corpus.write(path)
    except OSError as error:
        raise ConfigError(
            f"`{folder}` can't be written: {error.strerror or error}",
            "give another folder as `--into`, or free some disk space",
        ) from None
    return path


# ---- Lists the classes of a corpus, and points out those that are probably mistakes.


RARE = 10
"""A class is suspect beside one that has so many times its rows."""


def describe_classes(corpus: Corpus) -> Iterator[str]:
    """Yield a line for each class with its counts, then a warning for each likely stray."""
    train, test = (
        np.bincount(corpus.labels[rows], minlength=len(corpus.vocab))
        for rows in (corpus.train, corpus.test)
    )
    yield f"{'train':>8} {'test':>7}  class"
    for name, trained, tested in zip(corpus.vocab, train, test, strict=True):
        yield f"{trained:>8} {tested:>7}  {name if name.isprintable() else repr(name)}"
    counts = dict(zip(corpus.vocab, train + test, strict=True))
    usual = {spelling(name): name for name in sorted(counts, key=counts.__getitem__)}
    for name, trained in zip(corpus.vocab, train, strict=True):
        larger = [other for other, count in counts.items() if count >= RARE * (counts[name] or 1)]
        same = {usual[spelling(name)]} - {name}
        if name.lower() in MISSING:
            yield f"warning: the class {name!r} looks like a missing value"
        elif near := [*same] or get_close_matches(name, larger[:200], n=1, cutoff=0.75):
            yield f"warning: the class {name!r} may be another spelling of {near[0]!r}"
        elif not trained:
            yield f"warning: the class {name!r} has no training rows"
        elif counts[name] == 1 and larger:
            yield f"warning: the class {name!r} has a single row"
