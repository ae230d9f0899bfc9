"""Says for a caption in which settings the arms of a figure differ.

A baseline's name stands for its choice of policies, so those aren't listed. Its numbers are, since
experiments tune them: a reader must know if one system has three times the clients at work.
"""

from collections import defaultdict
from collections.abc import Sequence

from flame.analysis.settings import NAMES, Settings, as_text, differing, settings_of
from flame.figures.scene import StyledArm


def describe_differences(arms: Sequence[StyledArm]) -> str:
    """Return `goal is 5 (A, B) or 10 (C)` for each such setting; empty if there is none."""
    settings = [settings_of(arm.runs[0].run) | {"run_set": ""} for arm in arms]
    names = dict.fromkeys([*differing(settings), *_other_numbers(settings)])
    names.pop("record_norms", None)  # it changes no result
    parts = []
    for name in names:
        arms_with = defaultdict[str, list[str]](list)
        for arm, own in zip(arms, settings, strict=True):
            if name in own and not (name == "goal" and arm.runs[0].ignores_goal):
                arms_with[as_text(own[name])].append(arm.name)
        values = (f"{value} ({', '.join(who)})" for value, who in arms_with.items())
        parts += [f"{name} is {' or '.join(values)}"] * bool(arms_with)
    return "; ".join(parts)


def _other_numbers(settings: Sequence[Settings]) -> list[str]:
    """Return the settings with several numbers among the arms that have them."""
    numbers = defaultdict[str, set[float]](set)
    for name, value in (item for own in settings for item in own.items()):
        if isinstance(value, int | float) and name not in NAMES and not name.startswith("limits."):
            numbers[name].add(value)
    return [name for name, values in numbers.items() if len(values) > 1]
