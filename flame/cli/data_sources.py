"""The source of a data set for `flame data prepare`: a known name, or your own data.

At most one source (`--file`, ...) may be given, with its own options.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from flame.data.corpora.fednlp import read_corpus
from flame.data.corpora.sources import KNOWN, Source
from flame.data.corpora.text_tables import corpus, from_files, from_splits
from flame.data.hub_tables import load_splits
from flame.errors import ConfigError
from flame.tasks.text.data.token_shards import read_shards

SOURCES = ("file", "from_hub", "h5", "shards")
OWN = {
    "text_col": ("file", "from_hub"),
    "label_col": ("file", "from_hub"),
    "client_col": ("file", "from_hub"),
    "encoding": ("file",),
    "test_file": ("file",),
    "partition_h5": ("h5",),
}
"""The sources that an option applies to."""


def parse_source(name: str | None, given: Mapping[str, Any]) -> tuple[str, Source | None]:
    """Return the name of the data set, and its source; None for a known name.

    given: all options; None for those that weren't given.
    """
    options = {option: value for option, value in given.items() if value is not None}
    origins = [option for option in SOURCES if option in options]
    if not name:
        listed = ", ".join(f"`{each}`" for each in KNOWN)
        raise ConfigError(
            "which data set?",
            f"use a known one ({listed}), or give `--name` and a source",
        )
    if len(origins) > 1:
        raise ConfigError(f"{' and '.join(map(flag, origins))} can't be combined", "use one source")
    _check_options(origins[0] if origins else None, options)
    return name, _source(origins[0], options) if origins else None


def flag(option: str) -> str:
    """Return the option as it is typed: `--text-col`."""
    return f"`--{option.replace('_', '-')}`"


def _check_options(origin: str | None, options: Mapping[str, Any]) -> None:
    for option, owners in OWN.items():
        if option in options and origin not in owners:
            raise ConfigError(
                f"{flag(option)} has no effect here",
                f"use it with {' or '.join(map(flag, owners))}",
            )
    missing = [option for option in ("text_col", "label_col") if option not in options]
    if origin == "file" and missing:
        raise ConfigError(
            f"{flag(origin)} needs {' and '.join(map(flag, missing))}",
            "set the columns with texts and labels",
        )


def partitions(given: Mapping[str, Any]) -> Path | None:
    """Return the file of partitions for `--h5`: the given one, or the one that FedNLP puts next to
    the data.
    """
    data: Path | None = given.get("h5")
    if data is None or given.get("partition_h5") is not None:
        return given.get("partition_h5")
    name = data.name.replace("_data.h5", "_partition.h5")
    beside = (data.with_name(name), data.parent.parent / "partition_files" / name)
    return next((path for path in beside if path.exists() and path != data), None)


def _source(origin: str, options: Mapping[str, Any]) -> Source:
    given, client = options[origin], options.get("client_col")
    columns = options.get("text_col", "text"), options.get("label_col", "label")
    if origin == "file":
        test, encoding = options.get("test_file"), options.get("encoding")
        return lambda say: from_files(given, *columns, test, say, client, encoding)
    if origin == "from_hub":
        return lambda say: from_splits(given, load_splits(given, say), *columns, say, client)
    if origin == "shards":
        return lambda say: corpus(*read_shards(given))
    return lambda say: read_corpus(given)
