"""What a `flame.Task` says about its outputs, its labels and its loss.

What is declared holds. None leaves the matter to flame, which infers it from the loss.
"""

from dataclasses import dataclass
from typing import Any

from flame.tasks.pytorch.nested_tensors import Path
from flame.tasks.pytorch.user_calls import UserTask

CHOICES = {
    "output_kind": ("logits", "probabilities"),
    "label_kind": ("classes", "next_token", "binary", "values"),
    "loss_reduction": ("mean", "sum"),
}
OTHERS = {
    "prediction_output": "the position or the name of an output, or a tuple of them",
    "ignored_label": "a number",
    "class_axis": "the number of an axis, such as 1 or -1",
    "scale_bytes": "True or False",
}


@dataclass(frozen=True)
class Declared:
    """The declarations of a task, as `flame.Task` describes them."""

    prediction_output: Path | None = None
    output_kind: str | None = None
    label_kind: str | None = None
    ignored_label: float | None = None
    class_axis: int | None = None
    loss_reduction: str | None = None
    scale_bytes: bool | None = None


def declarations_of(task: UserTask) -> Declared:
    """Raises ConfigError for a value that can't be meant."""
    found: dict[str, Any] = {}
    for name in (*CHOICES, *OTHERS):
        value = getattr(task.task, name, None)
        if name == "prediction_output" and isinstance(value, int | str):
            value = (value,)
        # A task may be older than these names, and use one for a setting or function of its own.
        has_own_meaning = callable(value) or name in type(task.task).model_fields
        if _is_valid(name, value):
            found[name] = value
        elif value is not None and not has_own_meaning:
            wanted = OTHERS.get(name) or " or ".join(f'"{word}"' for word in CHOICES[name])
            raise task.wrong(f"has `{name} = {value!r}`", f"use {wanted}")
    return Declared(**found)


def _is_valid(name: str, value: Any) -> bool:
    if name in CHOICES:
        return isinstance(value, str) and value in CHOICES[name]
    if name == "prediction_output":
        return isinstance(value, tuple) and all(isinstance(key, int | str) for key in value)
    if name == "class_axis":
        return isinstance(value, int) and value != 0
    return isinstance(value, bool if name == "scale_bytes" else int | float)


def line(name: str, value: Any) -> str:
    """Return a declaration as a message quotes it."""
    if isinstance(value, tuple) and len(value) == 1:
        value = value[0]
    return f"`{name} = {value!r}`".replace("'", '"').replace("= nan", '= float("nan")')
