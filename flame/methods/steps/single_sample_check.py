"""Finds out before a run whether a model fails on a batch of one sample, as batch norm does."""

from flame.errors import ConfigError
from flame.tasks.task import OpenTask
from flame.vectors import vector


def check_single_samples(task: OpenTask, client: str) -> None:
    """Raise ConfigError if a client has a single sample, and the model can't train on one."""
    if not (task.facts.layout.norms or task.facts.buffers):
        return
    name = next((name for name, size in task.facts.samples.items() if size == 1), None)
    if name is not None and (error := error_of_one_sample(task, client)):
        raise ConfigError(
            f"`{name}` trains on a single sample, on which the model fails: {error}",
            "give each client two samples or more, as with `partition.min_samples: 2`; or use"
            " group norm instead of batch norm",
        )


def error_of_one_sample(task: OpenTask, client: str) -> ValueError | None:
    """Return why the model can't train on a single sample; None if it can."""
    try:
        batch = task.objective(task.rows(client)[:1], training=True)
        batch.losses(vector(task.facts.init["theta"]))
    except ValueError as error:
        return error
    return None
