"""A task's data, for a process in which its `model` or `metrics` would change a file."""

from collections.abc import Iterator
from functools import partial
from itertools import combinations

from flame.tasks.pytorch.data.data_frames import CONVERSIONS, in_turn
from flame.tasks.pytorch.data.datasets import UserData
from flame.tasks.pytorch.user_calls import UserTask
from flame.tasks.pytorch.user_module_task import with_validation
from flame.tasks.task import Setting
from flame.tasks.user_task import Task


def data_alone(task: Task, setting: Setting) -> Iterator[tuple[UserData, str | None]]:
    """Yield the data with their `contents`, in each form that a model may have needed.

    The usual forms come first. Raises ConfigError.
    """
    calls = UserTask(task, Task)
    for count in range(len(CONVERSIONS) + 1):
        for used in combinations(CONVERSIONS, count):
            data = UserData(calls, setting, dict, partial(in_turn, used) if used else None)
            contents = data.contents()
            yield data, with_validation(data, contents) if calls.own("validation") else contents
