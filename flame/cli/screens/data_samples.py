"""`flame data show` for language models: what the model reads and learns, and who has it."""

from collections.abc import Iterator
from itertools import groupby
from pathlib import Path
from typing import Any

import numpy as np
import polars as pl
import typer

from flame.analysis.tables import markdown, write_csv
from flame.data.corpora.storage import find, read_prepared
from flame.data.owners import Owners
from flame.folders import data_folder
from flame.tasks.generative import Generative
from flame.tasks.generative.data import Encoded
from flame.tasks.generative.tokenization import Sample
from flame.tasks.pytorch.evaluation.criteria import IGNORED
from flame.tasks.task import Setting
from flame.tasks.text import Text
from flame.tasks.text.inputs import TextInputs
from flame.tasks.text.pretrained import locate

SAMPLES, LINES = 3, 20
"""Samples, and lines of a table, that are printed. The file has all lines."""
OPEN, CLOSE = "⟦", "⟧"


def show(task: Generative, setting: Setting, out: Path | None, name: str) -> None:
    """Print samples with their trained tokens marked, the counts, and all warnings."""
    pretrained = locate(task.model)
    data = Encoded(task, pretrained, setting)
    typer.echo(f"The loss counts the tokens between {OPEN} and {CLOSE}.")
    for number in np.unique(np.linspace(0, len(data.origins) - 1, SAMPLES).astype(int)):
        sample = data.all[number]
        place = data.table.place(data.origins[number])
        trained = np.count_nonzero(sample.labels != IGNORED)
        typer.secho(f"\n{place} of {data.table.where}, {trained} trained tokens", bold=True)
        pieces = _pieces(sample, data.tokenizer, pretrained.is_encoder_decoder)
        typer.echo("".join(_marked(text) if counts else text for text, counts in pieces))
    table = _counts(data)
    typer.echo(f"\n{markdown(table.head(LINES))}")
    if len(table) > LINES:
        typer.echo(f"and {len(table) - LINES} more; `--out` writes them all")
    sizes = list(data.samples.values())
    typer.echo(f"{len(sizes)} clients have {min(sizes)} to {max(sizes)} samples")
    for note in data.notes():
        typer.echo(f"warning: {note}", err=True)
    if out is not None:
        typer.echo(write_csv(table, out / f"{name}.csv"))


def _pieces(sample: Sample, tokenizer: Any, has_encoder: bool) -> Iterator[tuple[str, bool]]:
    """Yield the text of a sample, piece by piece, with whether the loss counts it."""
    if has_encoder:
        yield tokenizer.decode(sample.ids) + "\n", False
        yield tokenizer.decode(sample.labels), True
        return
    # A label is the token after its position, so the last one isn't among the inputs.
    last = [label for label in sample.labels[-1:] if label != IGNORED]
    counted = [False, *(sample.labels != IGNORED)]
    tokens = zip([*sample.ids, *last], counted, strict=False)
    for counts, run in groupby(tokens, key=lambda pair: bool(pair[1])):
        yield tokenizer.decode([token for token, _ in run]), counts


def _marked(text: str) -> str:
    return typer.style(f"{OPEN}{text}{CLOSE}", fg="green")


def _counts(data: Encoded) -> pl.DataFrame:
    """Return the samples and trained tokens of each owner, or of each client if there are none."""
    client_of = np.empty(len(data.origins), np.int64)
    clients = list(data.samples)
    for number, client in enumerate(clients):
        client_of[data.rows(client)] = number
    groups = data.owners or Owners(clients, client_of)
    trained = [np.count_nonzero(sample.labels != IGNORED) for sample in data.all[: len(client_of)]]
    first_samples = np.unique(groups.numbers, return_index=True)[1]
    columns: dict[str, Any] = {"owner": groups.names} if data.owners else {}
    columns["client"] = [clients[number] for number in client_of[first_samples]]
    columns["samples"] = groups.counts
    columns["trained tokens"] = np.bincount(groups.numbers, trained).astype(np.int64)
    return pl.DataFrame(columns)


# ---- `flame data show` for a text classifier: some rows as its model reads them.


def show_inputs(task: Text) -> None:
    """Print the first training rows with their classes, and what is cut. Raises ConfigError."""
    data, pretrained = read_prepared(find(task.data, data_folder())), locate(task.model)
    inputs = TextInputs(data, pretrained, task.tokens, task.template)
    tokenizer = pretrained.tokenizer()
    targets = list(data.vocab)
    if words := inputs.label_words(task.label_words):
        for number, token in enumerate(words.ids):
            targets[number] += f" ⟦{tokenizer.decode([token])}⟧"
    for row in data.train[:SAMPLES]:
        ids, mask = (each[row] for each in inputs.arrays[:2])
        text = tokenizer.decode(ids[mask > 0], clean_up_tokenization_spaces=False)
        typer.echo(f"\n{text}\n→ {targets[data.labels[row]]}", err=True)
    for note in inputs.notes():
        typer.echo(f"\nwarning: {note}", err=True)
