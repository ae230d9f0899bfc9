"""Tasks: a model and its data (`flame.tasks.task`)."""

from typing import Annotated

from flame.policies.plugins import slot
from flame.tasks.generative import Generative
from flame.tasks.images import Images
from flame.tasks.surrogate import Surrogate
from flame.tasks.task import Objective, OpenTask, TaskRule
from flame.tasks.text import Text
from flame.tasks.toy import Toy
from flame.tasks.user_task import Task

TaskChoice = Annotated[
    Generative | Images | Surrogate | Text | Toy, *slot("task", TaskRule, "flame.Task")
]

__all__ = [
    "Generative",
    "Images",
    "Objective",
    "OpenTask",
    "Surrogate",
    "Task",
    "TaskChoice",
    "Text",
    "Toy",
]
