"""Public samples, which each client gives up before it keeps any aside or trains."""

from collections.abc import Callable, Generator

import numpy as np

from flame.core.rng import derive
from flame.errors import ConfigError
from flame.tasks.generators import seeded
from flame.tasks.held_out import hold_out
from flame.tasks.task import OpenTask, PublicRows, Rows
from flame.tasks.views import view_of


def with_public(task: OpenTask, share: float, seed: int) -> OpenTask:
    """Return the task with a share of each client's samples made public. Raises ConfigError."""
    if task.has_client_data:
        raise ConfigError(
            "`public` would give away samples of `client_train`, which only their client has",
            "remove it, or give the task a `train`",
        )
    split = hold_out(task, share, seed := derive(seed, "public"))
    rows = np.concatenate([*map(split.held_out, task.facts.samples)])
    if not len(rows):
        raise ConfigError(f"`public: {share}` is less than one sample of any client", "raise it")
    order = np.random.Generator(np.random.Philox(key=seed)).permutation(len(rows))
    return view_of(split, held_out=task.held_out, public=PublicRows(rows[order], seed))


def read_public[Read](task: OpenTask, size: int, read: Callable[[Rows], Read]) -> Generator[Read]:
    """Yield the public samples in batches, always the same. Raises ConfigError."""
    if (public := task.public) is None:
        raise ConfigError("`public_batches` has no samples", "set `public`, such as 0.1")
    if size < 1:
        raise ConfigError(f"`public_batches` got the size {size}", "give 1 or more")
    for start in range(0, len(public.rows), size):
        with seeded(derive(public.seed, start)):  # a dataset may have a random transform
            batch = read(public.rows[start : start + size])
        yield batch
