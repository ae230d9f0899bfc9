"""Tables of the Hugging Face hub, read by the `datasets` library."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import polars as pl

from flame.data.tables import Table, Wanted, from_frame
from flame.data.text_files import Say, silent
from flame.errors import ConfigError


def as_tables(name: str, splits: Mapping[str, Any], columns: Wanted) -> dict[str, Table]:
    """Return `train`, and those of `test` and `validation` that there are. Raises ConfigError.

    Classes get their names, and a hidden one becomes null.
    """
    if "train" not in splits:
        raise ConfigError(
            f"`{name}` has no split `train`, only {', '.join(sorted(splits))}",
            "choose a data set that has one",
        )
    tables = {}
    for split in filter(splits.__contains__, ("train", "test", "validation")):
        where = f"`{name}` (split `{split}`)"
        frame = (
            splits[split]
            .to_polars()
            .with_columns(
                pl.col(column).replace_strict(
                    dict(enumerate(feature.names)), default=None, return_dtype=pl.String
                )
                for column, feature in splits[split].features.items()
                if hasattr(feature, "names")
            )
        )
        tables[split] = from_frame(frame, columns, where)
    return tables


def load_splits(name: str, say: Say = silent) -> Mapping[str, Any]:
    """Return the library's splits of a data set, `NAME:CONFIG` or folder. Raises ConfigError."""
    try:
        from datasets import load_dataset, load_from_disk
    except ImportError:
        raise ConfigError(
            "the `datasets` library isn't installed", "run `pip install datasets`"
        ) from None
    say(f"loading {name}")
    path, _, config = (name, "", "") if Path(name).exists() else name.partition(":")
    try:
        if Path(path, "dataset_dict.json").exists():  # written by `save_to_disk`
            return load_from_disk(path)  # type: ignore[no-any-return]
        if Path(path, "state.json").exists():
            return {"train": load_from_disk(path)}
        return load_dataset(path, config or None)  # type: ignore[no-any-return]
    except Exception as error:  # the library raises what its many readers raise
        said = " ".join(str(error).split())[:300]
        raise ConfigError(
            f"`{name}` can't be loaded: {said}",
            f"give one of its configurations, as `{path}:CONFIG`"
            if "config name" in said.lower()
            else "check the name, the network, and HF_HUB_OFFLINE",
        ) from error
