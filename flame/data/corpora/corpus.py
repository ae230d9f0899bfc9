"""Labelled texts with their split, and the Parquet file in which a prepared data set is kept."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from hashlib import blake2b
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from flame.core.rng import derive
from flame.data.leakage import as_caveat, is_leak, leak_caveat
from flame.data.owners import number_owners
from flame.errors import ConfigError
from flame.system.durable_files import replacing
from flame.system.warning import Doubt, ScoreCaveat

Positions = NDArray[np.int64]


@dataclass(frozen=True)
class Corpus:
    """Samples in file order.

    labels: (n,) ids into `vocab`.
    index: (n,) numbers in the source.
    train, test: positions.
    owners: the client of each sample, under the name of its column.
    fields: the columns of texts by their names, where those are known. `texts` has them joined.
    caveats: what each run should say of its splits.
    """

    texts: list[str]
    labels: NDArray[np.int64]
    vocab: tuple[str, ...]
    index: NDArray[np.int64]
    train: Positions
    test: Positions
    owners: Mapping[str, list[Any]] = field(default_factory=dict)
    fields: Mapping[str, list[str]] = field(default_factory=dict)
    caveats: Sequence[str] = ()

    @property
    def has_several(self) -> bool:
        """Whether a sample has more than one text."""
        return len(self.fields) > 1

    @cached_property
    def digest(self) -> str:
        """Hex blake2b-128 of texts, labels and splits, however they are stored."""
        hasher = blake2b(digest_size=16)
        for text in map(str.encode, self.texts):
            hasher.update(len(text).to_bytes(8, "big"))
            hasher.update(text)
        for block in (self.labels, self.train, self.test):
            hasher.update(np.ascontiguousarray(block, np.int64).data)
        hasher.update(json.dumps(self.vocab).encode())
        if self.has_several:
            hasher.update(json.dumps(self.fields).encode())
        return hasher.hexdigest()

    def doubts(self, tested: Positions | None = None) -> Iterator[str | Doubt]:
        """Yield a line about doubtful splits, labels and owners.

        tested: the test rows that are evaluated; None for all.
        """
        yield from map(as_caveat, self.caveats)
        if "-1" in self.vocab and len(self.vocab) > 2:
            counts = np.bincount(self.labels)
            count = counts[self.vocab.index("-1")]
            is_scale = {*self.vocab} == {"-1", "0", "1"} or "-2" in self.vocab
            if not is_scale or count < counts.mean() / 2:
                yield ScoreCaveat(
                    f"`-1` is a class, with {count} of {len(self.labels)} rows; if it stands for"
                    " no label, take these rows out"
                )
        tested = self.test if tested is None else tested
        trained = {self.texts[row] for row in self.train}
        if both := sum(self.texts[row] in trained for row in tested):
            rows = [*zip(self.texts, self.labels.tolist(), strict=True)]
            splits = ([rows[row] for row in split] for split in (self.train, tested))
            is_wrong = is_leak(*splits, are_as_many=len(self.train) == len(self.test))
            yield leak_caveat(
                f"{both} of {len(tested)} test texts are also in the training rows, so scores may"
                " be too high",
                is_wrong=is_wrong,
            )
        for column, owners in self.owners.items():
            yield from number_owners(np.array(owners, object)[self.train]).doubts(column)

    def write(self, path: Path) -> None:
        """Write a Parquet file, whole or not at all."""
        import polars as pl

        about = {"vocab": self.vocab, "train": self.train.tolist(), "test": self.test.tolist()}
        owners = {f"owner:{name}": values for name, values in self.owners.items()}
        rows = {"text": self.texts, "label": self.labels, "index": self.index, **owners}
        about |= {"fields": list(self.fields), "caveats": list(self.caveats)}
        if self.has_several:
            rows |= {f"field:{name}": texts for name, texts in self.fields.items()}
        with replacing(path) as temporary:
            pl.DataFrame(rows).write_parquet(temporary, metadata={"flame": json.dumps(about)})

    @staticmethod
    def read(path: Path) -> "Corpus":
        """Read what `write` wrote. Raises ConfigError."""
        import polars as pl

        try:
            raw = path.read_bytes()
            about, rows = json.loads(pl.read_parquet_metadata(raw)["flame"]), pl.read_parquet(raw)
        except (pl.exceptions.PolarsError, OSError, KeyError, ValueError) as error:
            what = f"`{path}` can't be read as a prepared data set: {error}"
            raise ConfigError(what, "delete it, and prepare the data set again") from None
        texts, others = rows["text"].to_list(), rows[:, 3:].to_dict(as_series=False)
        fields = {name: others.pop(f"field:{name}", texts) for name in about.get("fields", ())}
        return Corpus(
            texts,
            rows["label"].to_numpy(),
            tuple(about["vocab"]),
            rows["index"].to_numpy(),
            np.array(about["train"], np.int64),
            np.array(about["test"], np.int64),
            {name.removeprefix("owner:"): owners for name, owners in others.items()},
            fields,
            about.get("caveats", ()),
        )


def nine_to_one(count: int) -> tuple[Positions, Positions]:
    """Train and test positions of `count` samples that come without a split."""
    order = np.random.Generator(np.random.Philox(key=derive(0, "split", count))).permutation(count)
    cut = count * 9 // 10
    return np.sort(order[:cut]), np.sort(order[cut:])


def save(path: Path, values: NDArray[Any]) -> None:
    """Write an array file, whole or not at all."""
    with replacing(path) as temporary, temporary.open("wb") as file:
        np.save(file, values, allow_pickle=False)
