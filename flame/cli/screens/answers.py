"""Shows what a generative model answers before and after a run."""

from math import exp
from pathlib import Path

from rich.console import Console
from rich.table import Table
from rich.text import Text

from flame.config.condition import Condition
from flame.launch.results.exporting import server_model_caveat
from flame.launch.results.generated import open_models
from flame.store.rundir import RunDir
from flame.tasks import Generative

LONGEST = 400
"""Characters of a text on the screen."""


def show_answers(path: Path, condition: Condition, out: Console) -> None:
    """Print loss and answers before and after a run, if its task is generative."""
    if not isinstance(condition.task, Generative) or not condition.task.shown:
        return
    out.print(Text(f"\n{condition.name}, seed {condition.seed}", "bold"))
    if caveat := server_model_caveat(path):
        out.print(Text(caveat, "yellow"))
    try:
        out.print(_table(path, condition.task.shown, bool(condition.eval.every)), Text())
    except Exception as error:  # the run is complete, and others may follow
        out.print(Text(f"no answers: {type(error).__name__}: {error}", "bold red"))


def _table(path: Path, count: int, evaluates: bool) -> Table:
    task, models = open_models(path, RunDir(path).world.device)
    grid = Table.grid(padding=(0, 2))
    grid.add_column(style="dim", no_wrap=True)
    grid.add_column(overflow="fold")
    for name, weights in models.items() if evaluates else ():
        loss = task.evaluate(weights).loss
        grid.add_row(name, f"test loss {loss:.3f} by token, perplexity {exp(min(loss, 700)):.4g}")
    for row in task.answers(count, **models):
        grid.add_row()
        for name, text in row.items():
            grid.add_row(name, Text(_one_line(text)))
    return grid


def _one_line(text: str) -> str:
    """Neither data nor a model may send control codes to the terminal."""
    line = "".join(each if each.isprintable() else "?" for each in " ".join(text.split()))
    return line if len(line) <= LONGEST else f"{line[:LONGEST]}..."
