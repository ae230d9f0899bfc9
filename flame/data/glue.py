"""SST-2 and RTE, as in the benchmark GLUE (Wang et al., ICLR 2019).

GLUE hides the labels of its test rows. So its validation rows are the test set, as in most papers.
"""

from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from flame.data.corpus import Corpus
from flame.data.downloads import download_dataset
from flame.data.files import Say
from flame.errors import ConfigError

ON_HUB = "nyu-mll/glue"


class GlueTask(NamedTuple):
    """The columns of texts, and the names of the classes 0 and 1."""

    columns: tuple[str, ...]
    classes: tuple[str, str]


GLUE = {
    "sst2": GlueTask(("sentence",), ("negative", "positive")),
    "rte": GlueTask(("sentence1", "sentence2"), ("entailment", "not_entailment")),
}


def read_glue(name: str, folder: Path | None, say: Say) -> Corpus:
    """Read a task from a folder with its splits, or else from the hub. Raises ConfigError."""
    from flame.data.tables import files_of_split, read_files, scored_on_validation
    from flame.data.texts import from_tables

    columns, classes = GLUE[name]
    hint = f"give `--from DIR` with train.csv and validation.csv ({','.join(columns)},label)"
    wanted = dict.fromkeys((*columns, "label"), "--from")
    try:
        if folder is None:
            say(f"downloading {ON_HUB}")
            folder = download_dataset(ON_HUB, [f"{name}/*.parquet"])
        folder = folder / name if (folder / name).is_dir() else folder
        splits = [files_of_split(folder, split) for split in ("train", "validation")]
    except ConfigError as error:
        raise ConfigError(error.what, hint) from error
    tables = [read_files(files, files[0], wanted, say) for files in splits]
    corpus = from_tables(tables, columns, "label", None, say)
    if corpus.vocab not in (classes, ("0", "1")):
        raise ConfigError(
            f"`{folder}` has the labels {', '.join(corpus.vocab)}",
            f"`{name}` has 0 and 1, or {' and '.join(classes)}; use `--file` for another set",
        )
    caveat = scored_on_validation(f"`{name}`", "GLUE's test set")
    return replace(corpus, vocab=classes, caveats=[str(caveat)])
