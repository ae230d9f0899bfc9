"""Which rows of a prepared data set each client has, and which are evaluated.

Both depend on the data alone, so runs with different seeds share them. A partition that the data
set carries is used as it is; any other is made when it is needed.
"""

from dataclasses import dataclass
from hashlib import blake2b
from pathlib import Path

import numpy as np

from flame.core.rng import derive
from flame.data.corpora.corpus import Positions
from flame.data.corpora.fednlp import (
    StoredPartition,
    method_name,
    methods,
    read_partition,
    write_partition,
)
from flame.data.corpora.storage import Prepared, find, partition_file, read_prepared
from flame.data.owners import number_owners
from flame.errors import ConfigError, unknown
from flame.folders import data_folder
from flame.policies.partition import Column, NiidLabel, PartitionRule, Stored, Uniform, deal
from flame.policies.partition.split_warnings import merged_owners, unused_samples
from flame.system.warning import Doubt
from flame.tasks.task import Setting

SEED_NAME = "{}_data.h5"
"""A data set in the path of a seed, whichever file it is in."""


@dataclass(frozen=True, slots=True)
class Dataset:
    """parts: positions of each client's samples, in a fixed order.
    test: positions of the evaluated rows.
    doubts: what the user may not expect of the split.
    """

    columns: Prepared
    parts: dict[str, Positions]
    test: Positions
    digest: str
    doubts: tuple[str | Doubt, ...] = ()


def load(name: str, setting: Setting, folder: Path | None = None) -> Dataset:
    """The rows of all clients. Raises ConfigError if the data are missing or can't be split."""
    held = read_prepared(find(name, folder or data_folder()))
    parts = parts_of(held, setting.partition, len(setting.clients))
    test = eval_rows(setting.eval_rows, held)
    digest = blake2b(held.digest.encode(), digest_size=16)
    for block in (*parts, test):
        digest.update(len(block).to_bytes(8, "big"))
        digest.update(np.ascontiguousarray(block, np.int64).data)
    rule, named = setting.partition, dict(zip(setting.clients, parts, strict=True))
    doubts = [
        *unused_samples(rule, {name: len(part) for name, part in named.items()}, len(held.train))
    ]
    if isinstance(rule, Column):
        owners = number_owners(np.array(held.owners[rule.by])[held.train])
        doubts += merged_owners(rule, len(owners.names), len(parts))
    return Dataset(held, named, test, digest.hexdigest(), tuple(doubts))


def eval_rows(wanted: int | None, held: Prepared) -> Positions:
    """The fixed subset of the test rows, in file order."""
    rows = wanted or len(held.test)
    if rows > len(held.test):
        raise ConfigError(
            f"`eval.rows` is {rows}, but `{held.name}` has {len(held.test)} test rows",
            f"give at most {len(held.test)}",
        )
    seed = derive(0, "eval", SEED_NAME.format(held.name))
    order = np.random.Generator(np.random.Philox(key=seed)).permutation(len(held.test))
    return np.sort(held.test[order[:rows]])


def parts_of(held: Prepared, rule: PartitionRule, clients: int) -> list[Positions]:
    """Return the training rows of each client. Raises ConfigError."""
    name = carried_name(held, rule, clients)
    if name is None:
        return _deal(held, rule, clients, "train")
    parts = [train for train, _ in read_partition(partition_file(held.path), name, held.index)]
    if isinstance(rule, Stored):
        parts = [part for part in parts if len(part)][:clients]
    if len(parts) != clients or not all(map(len, parts)):
        count = sum(len(part) > 0 for part in parts)
        raise ConfigError(
            f"the partition `{name}` has {count} clients with training rows, not {clients}",
            f"give `clients: {count}` and `partition: {{type: stored, name: {name}}}`",
        )
    return parts


def carried_name(held: Prepared, rule: PartitionRule, clients: int) -> str | None:
    """Return the name under which the data set carries this partition, if it does."""
    carried = methods(partition_file(held.path))
    if isinstance(rule, Stored):
        if rule.name not in (names := [each.name for each in carried]):
            raise unknown("stored partition", rule.name, names, f" of `{held.name}`")
        return rule.name
    if not isinstance(rule, Uniform | NiidLabel):
        return None
    alpha = getattr(rule, "alpha", 1.0)
    return next((each.name for each in carried if each.serves(rule.type, clients, alpha)), None)


def name_of(rule: PartitionRule, clients: int) -> str:
    """Return a name in FedNLP's manner: `shards_clients=10_per_client=2`."""
    if isinstance(rule, Uniform | NiidLabel):
        return method_name(rule.type, clients, getattr(rule, "alpha", 1.0))
    defaults = (("remainder", "spread"), ("reading", "checked"))
    settings = {key: value for key, value in vars(rule).items() if (key, value) not in defaults}
    start = f"{settings.pop('type', 'own')}_clients={clients}"
    return "_".join([start, *(f"{key}={value}" for key, value in settings.items())]).replace(
        "/", "-"
    )


def store_partition(held: Prepared, rule: PartitionRule, clients: int) -> str:
    """Add a partition to those that the data set carries, and return its name."""
    if name := carried_name(held, rule, clients):
        return name
    train = _deal(held, rule, clients, "train")
    is_dealt = isinstance(rule, Uniform | NiidLabel) and clients <= len(held.test)
    test = _deal(held, rule, clients, "test") if is_dealt else np.array_split(held.test, clients)
    name = name_of(rule, clients)
    method = StoredPartition(
        name, name.partition("_clients")[0], clients, getattr(rule, "alpha", None)
    )
    write_partition(partition_file(held.path), method, [*zip(train, test, strict=True)], held.index)
    return name


def _deal(held: Prepared, rule: PartitionRule, clients: int, split: str) -> list[Positions]:
    rows: Positions = getattr(held, split)
    path = (name_of(rule, clients), split) if isinstance(rule, Uniform | NiidLabel) else ("own",)
    seed = derive(0, SEED_NAME.format(held.name), *path)
    owners = {name: np.array(values)[rows] for name, values in held.owners.items()}
    try:
        return [rows[part] for part in deal(rule, held.labels[rows], clients, seed, owners)]
    except ValueError as error:
        raise ConfigError(str(error), "give fewer `clients`, or another `partition`") from None
