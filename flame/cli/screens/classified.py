"""`flame data show` for a text classifier: some rows as its model reads them."""

import typer

from flame.data.prepared import find, read_prepared
from flame.folders import data_folder
from flame.tasks.text import Text
from flame.tasks.text.inputs import TextInputs
from flame.tasks.text.pretrained import locate

SHOWN = 3


def show_inputs(task: Text) -> None:
    """Print the first training rows with their classes, and what is cut. Raises ConfigError."""
    data, pretrained = read_prepared(find(task.data, data_folder())), locate(task.model)
    inputs = TextInputs(data, pretrained, task.tokens, task.template)
    tokenizer = pretrained.tokenizer()
    targets = list(data.vocab)
    if words := inputs.label_words(task.label_words):
        for number, token in enumerate(words.ids):
            targets[number] += f" ⟦{tokenizer.decode([token])}⟧"
    for row in data.train[:SHOWN]:
        ids, mask = (each[row] for each in inputs.arrays[:2])
        text = tokenizer.decode(ids[mask > 0], clean_up_tokenization_spaces=False)
        typer.echo(f"\n{text}\n→ {targets[data.labels[row]]}", err=True)
    for note in inputs.notes():
        typer.echo(f"\nwarning: {note}", err=True)
