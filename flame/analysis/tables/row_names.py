"""Where the cells that name a row differ from its settings: the user's labels, and schedulers."""

from collections.abc import Container, Mapping, Sequence
from typing import Any

from flame.analysis.run_reader import OpenedRun
from flame.errors import unknown
from flame.policies.setting_aliases import PER_ROUND

ABSENT = "-"
Label = Mapping[str, Any]


def by_arm(labels: Mapping[str, str], names: Container[str]) -> dict[str, str]:
    """Return labels by these names of arms, which say `buffer_size` for `clients_per_round`."""
    spelled = {key: key.replace(f" {PER_ROUND}=", " buffer_size=") for key in labels}
    return {
        spelled[key] if key not in names and spelled[key] in names else key: text
        for key, text in labels.items()
    }


def labelled(
    arms: Mapping[str, Sequence[OpenedRun]], labels: Mapping[str, str]
) -> list[dict[str, str]]:
    """Return the cell that `labels` give each named arm. Raises ConfigError for an unknown key.

    A baseline's name stands for all its arms.
    """
    keys = [(name, run.settings["baseline"]) for name, (run, *_) in arms.items()]
    labels = by_arm(labels, [key for own in keys for key in own])
    for name in labels:
        if not any(name in own for own in keys):
            raise unknown("arm", name, [*arms], " in `labels`")
    return [next(({"baseline": labels[key]} for key in own if key in labels), {}) for own in keys]


def unused_goals(
    arms: Sequence[Sequence[OpenedRun]], rows: Sequence[Label]
) -> list[dict[str, str]]:
    """Empty each `buffer_size` that a scheduler ignores, unless only that names its row."""
    rests = [{**row, "buffer_size": None} for row in rows]
    return [
        {"buffer_size": ABSENT}
        if "buffer_size" in row and rests.count(rest) == 1 and run.ignores_goal
        else {}
        for (run, *_), row, rest in zip(arms, rows, rests, strict=True)
    ]
