"""Views of a task: the same model and data, with other samples or objectives.

A view is a shallow copy rather than a wrapper. So it has the class of its task, which a user's
method may rely on, and the task's other functions use what the view replaces.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from copy import copy
from typing import Any, TypedDict, Unpack

import numpy as np

from flame.core.rng import derive
from flame.tasks.task import Facts, Objective, OpenTask, PublicRows, Rows


class ViewedParts(TypedDict, total=False):
    """The members of `OpenTask` that a view may replace."""

    facts: Facts
    is_arriving: bool
    public: PublicRows | None
    rows: Callable[[str], Rows]
    held_out: Callable[[str], Rows]
    validation_rows: Callable[[str], Rows]
    objective: Callable[..., Objective]
    note_received: Callable[[Mapping[str, Any]], None]
    training_objectives: Callable[[Sequence[Rows]], Iterator[Objective]]


def view_of[AnyTask: OpenTask](task: AnyTask, **parts: Unpack[ViewedParts]) -> AnyTask:
    """Return a view with these parts. The task stays as it is."""
    view = copy(task)
    for name, part in parts.items():
        setattr(view, name, part)
    return view


def with_rows[AnyTask: OpenTask](task: AnyTask, rows: Rows) -> AnyTask:
    """Return the task with these samples as those of any client."""
    return view_of(task, rows=lambda client: rows)


def pooled(task: OpenTask) -> OpenTask:
    """Return the task with all training samples as those of any client (`method: centralized`)."""
    return with_rows(task, np.concatenate([*map(task.rows, task.facts.samples)]))


def only_arrived(task: OpenTask, counts: Mapping[str, int], seed: int | None) -> OpenTask:
    """Return the task with the first samples of these clients, in their order of arrival.

    seed: shuffles that order; None for the order of the data.
    """

    def rows(client: str) -> Rows:
        every = task.rows(client)
        if seed is not None:
            generator = np.random.Generator(np.random.Philox(key=derive(seed, "arrival", client)))
            every = every[generator.permutation(len(every))]
        return every[: counts[client]]

    return view_of(task, rows=rows, is_arriving=True)
