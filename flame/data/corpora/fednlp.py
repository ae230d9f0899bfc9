"""The FedNLP layout: one HDF5 file of samples, one of partitions (FedNLP, NAACL'22;
docs/tasks.md#partitions).

    <name>_data.h5        /attributes  JSON: index_list, train_index_list, test_index_list,
                                       label_vocab, num_labels, task_type
                          /X/<i>, /Y/<i>  utf-8 scalars: text and label of sample i
    <name>_partition.h5   /<method>/n_clients, /<method>/alpha,
                          /<method>/partition_data/<client>/{train,test}

Published files differ, and all of these are read: `alpha=1` beside `alpha=1.0` in a method's name,
counts such as `clients=100.0`, no train or test list (then nine tenths train, by a derived
shuffle), labels stored as ids instead of names, one list per client.

flame works with positions: the position of a sample is its place in `index_list`, whatever its
number in the file.
"""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from shutil import copyfile
from typing import Any

import h5py
import numpy as np
from numpy.typing import NDArray

from flame.data.corpora.corpus import Corpus, Positions, nine_to_one
from flame.errors import ConfigError
from flame.system.durable_files import replacing
from flame.system.long_loops import track

TEXT = h5py.string_dtype("utf-8")


@dataclass(frozen=True, slots=True)
class StoredPartition:
    """A partition in a file.

    name: its group.
    kind: `uniform`, `niid_label`, ...
    clients: N.
    alpha: None for none.
    """

    name: str
    kind: str
    clients: int
    alpha: float | None

    def serves(self, kind: str, clients: int, alpha: float) -> bool:
        """Whether it is such a partition; alpha counts for `niid_label` only."""
        return (self.kind, self.clients) == (kind, clients) and (
            kind == "uniform" or self.alpha == alpha
        )


def method_name(kind: str, clients: int, alpha: float) -> str:
    """The name that flame gives it: `uniform_clients=10`, `niid_label_clients=10_alpha=1.0`."""
    return f"{kind}_clients={clients}" + ("" if kind == "uniform" else f"_alpha={float(alpha)}")


def read_corpus(path: Path) -> Corpus:
    """All samples of a data file. Raises ConfigError when the file isn't one."""
    with _open(path, "attributes") as file:
        try:
            attributes = json.loads(_text(file["attributes"][()]))
            _check_task(attributes, file, path)
            listed = attributes.get("index_list")
            index = np.array(sorted(map(int, file["X"])) if listed is None else listed, np.int64)
            x, y = file["X"], file["Y"]
            rows = [
                (_text(x[i][()]), _text(y[i][()]))
                for i in track(map(str, index), "reading texts", len(index))
            ]
        except (KeyError, TypeError, ValueError, AttributeError) as error:
            raise ConfigError(
                f"`{path}` isn't in the FedNLP layout: {error}", "give a file that is"
            ) from None
    texts, names = [text for text, _ in rows], [name for _, name in rows]
    vocab, ids = _vocabulary(attributes.get("label_vocab"), names)
    labels = np.array([_label(name, ids, path) for name in names], np.int64)
    train, test = _split(attributes, index)
    return Corpus(texts, labels, vocab, index, train, test)


def write_corpus(path: Path, corpus: Corpus) -> None:
    """Write a data file, whole or not at all."""
    attributes = {
        "index_list": corpus.index.tolist(),
        "train_index_list": corpus.index[corpus.train].tolist(),
        "test_index_list": corpus.index[corpus.test].tolist(),
        "label_vocab": {name: number for number, name in enumerate(corpus.vocab)},
        "num_labels": len(corpus.vocab),
        "task_type": "text_classification",
    }
    with replacing(path) as temporary, h5py.File(temporary, "w", libver="latest") as file:
        file["attributes"] = json.dumps(attributes)
        x, y = file.create_group("X"), file.create_group("Y")
        rows = zip(corpus.index.tolist(), corpus.texts, corpus.labels.tolist(), strict=True)
        for i, text, label in track(rows, "writing texts", len(corpus.texts)):
            x.create_dataset(str(i), data=text, dtype=TEXT)
            y.create_dataset(str(i), data=corpus.vocab[label], dtype=TEXT)


def methods(path: Path) -> list[StoredPartition]:
    """The partitions in a file, by name; none if the file is missing."""
    if not path.exists():
        return []
    with _open(path) as file:
        return [
            _method(name, group)
            for name, group in sorted(file.items())
            if isinstance(group, h5py.Group) and "partition_data" in group
        ]


def read_partition(
    path: Path, name: str, index: NDArray[np.int64]
) -> list[tuple[Positions, Positions]]:
    """Per client, the positions of its train and test samples (test is empty where the file has
    none).

    Raises ConfigError when the partition names a sample that the data file lacks.
    """
    with _open(path, name) as file:
        clients = file[name]["partition_data"]
        ordered = sorted(clients, key=lambda client: (len(client), client))
        return [
            _client(clients[client], index, f"{path.name}:/{name}/partition_data/{client}")
            for client in ordered
        ]


def write_partition(
    path: Path,
    method: StoredPartition,
    parts: Sequence[tuple[Positions, Positions]],
    index: NDArray[np.int64],
) -> None:
    """Add a partition to a file, which is replaced as a whole.

    parts: positions per client, stored as sample numbers.
    """
    with _adding_to(path) as file:
        with suppress(KeyError):
            del file[method.name]
        group = file.create_group(method.name)
        group["n_clients"] = method.clients
        if method.alpha is not None:
            group["alpha"] = method.alpha
        for client, (train, test) in enumerate(parts):
            group[f"partition_data/{client}/train"] = index[train]
            group[f"partition_data/{client}/test"] = index[test]


def copy_partitions(source: Path, target: Path, index: NDArray[np.int64]) -> list[str]:
    """Add every partition of a file to another, and return their names. Raises ConfigError."""
    names = [method.name for method in methods(source)]
    if not names:
        raise ConfigError(
            f"`{source}` holds no partition",
            "give a file in the FedNLP layout, or leave `--partition-h5` out",
        )
    for name in names:
        read_partition(source, name, index)
    with _adding_to(target) as file, _open(source) as held:
        for name in names:
            file.pop(name, None)
            held.copy(name, file)
    return names


@contextmanager
def _adding_to(path: Path) -> Iterator[h5py.File]:
    with replacing(path) as temporary:
        if path.exists():
            copyfile(path, temporary)
        with h5py.File(temporary, "a") as file:
            yield file


def _check_task(attributes: Mapping[str, Any], file: h5py.File, path: Path) -> None:
    """FedNLP has the same layout for tagging, and for texts as answers."""
    task = attributes.get("task_type") or "classification"
    if "classification" in task:
        first = [*islice(file["Y"].values(), 1000)]
        if any(each.shape for each in first):
            task = "a list of labels for each text"
        elif "label_vocab" in attributes or len({y[()] for y in first}) <= max(20, len(first) / 2):
            return
        else:
            task = "another answer for most texts"
    raise ConfigError(
        f"`{path}` isn't a data set of text classification ({task})",
        "give one with a class for each text, such as 20news or agnews",
    )


def _open(path: Path, needs: str | None = None) -> h5py.File:
    try:
        file = h5py.File(path, "r")
    except OSError as error:
        raise ConfigError(
            f"`{path}` can't be read as HDF5: {error}",
            "give a file in the FedNLP layout; if `flame data prepare` made this one, delete it and"
            " prepare the data set again",
        ) from None
    if needs is not None and needs not in file:
        held = ", ".join(sorted(file)) or "nothing"
        file.close()
        raise ConfigError(
            f"`{path}` has no `/{needs}`; it holds {held}", "give a file in the FedNLP layout"
        )
    return file


def _vocabulary(
    vocab: Mapping[str, int] | None, names: Sequence[str]
) -> tuple[tuple[str, ...], dict[str, int]]:
    """Label names by id, and the ids by name; without a vocabulary, the names in order."""
    ids = (
        {name: int(number) for name, number in vocab.items()}
        if vocab
        else {name: i for i, name in enumerate(sorted(set(names)))}
    )
    by_id = {number: name for name, number in ids.items()}
    return tuple(
        by_id.get(number, str(number)) for number in range(max(by_id, default=-1) + 1)
    ), ids


def _label(name: str, ids: Mapping[str, int], path: Path) -> int:
    """The id of a label that is stored as a name or as an id."""
    if name in ids:
        return ids[name]
    with suppress(ValueError):
        number = int(float(name))
        if number in ids.values():
            return number
    raise ConfigError(
        f"`{path}` has the label `{name}`, which its label_vocab lacks",
        f"known labels: {', '.join(sorted(ids))}",
    )


def _split(attributes: Mapping[str, Any], index: NDArray[np.int64]) -> tuple[Positions, Positions]:
    """Train and test positions: as listed, or the rest of the other list, or a derived nine to
    one.
    """
    train, test = (
        positions(np.array(numbers, np.int64), index, "the data file's index lists")
        for numbers in (attributes.get(f"{split}_index_list") or [] for split in ("train", "test"))
    )
    if not len(train) and not len(test):
        return nine_to_one(len(index))
    rest = np.setdiff1d(np.arange(len(index)), np.concatenate([train, test]))
    return train if len(train) else rest, test if len(test) else rest


def positions(numbers: NDArray[np.int64], index: NDArray[np.int64], where: str) -> Positions:
    """Positions of the sample `numbers` in `index`. Raises ConfigError for a missing one."""
    order = np.argsort(index, kind="stable")
    found = np.searchsorted(index[order], numbers)
    known = found < len(index)
    known[known] = index[order][found[known]] == numbers[known]
    if not known.all():
        raise ConfigError(
            f"{where} names sample {numbers[~known][0]}, which the data file lacks",
            "prepare data and partition together",
        )
    return order[found]


def _method(name: str, group: h5py.Group) -> StoredPartition:
    kind = re.split(r"_(?=clients=|alpha=)", name)[0]
    named = re.search(r"alpha=([0-9.]+)", name)
    alpha = float(group["alpha"][()]) if "alpha" in group else float(named[1]) if named else None
    return StoredPartition(name, kind, len(group["partition_data"]), alpha)


def _client(group: h5py.Group, index: NDArray[np.int64], where: str) -> tuple[Positions, Positions]:
    empty = np.zeros(0, np.int64)
    train, test = (
        group[split][()].astype(np.int64).ravel() if split in group else empty
        for split in ("train", "test")
    )
    return positions(train, index, where), positions(test, index, where)


def _text(value: Any) -> str:
    return value.decode("utf-8", "replace") if isinstance(value, bytes) else str(value)
