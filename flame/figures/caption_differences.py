"""Says for a caption in which settings the arms of a figure differ.

A baseline's name stands for its choice of policies, so those aren't listed. Its numbers are, since
experiments tune them: a reader must know if one system has three times the clients at work.
"""

from collections import defaultdict
from collections.abc import Sequence

from flame.analysis.run_settings import NAMES, Settings, as_text, differing, settings_of
from flame.config.checks.differences import is_below
from flame.figures.anonymization import Aliases, hide
from flame.figures.figure_input import StyledArm

WORDS = {
    "commit.cap.max": "cap on a bin's cycles",
    "commit.variance.threshold": "threshold of the variance",
    "concurrency": "concurrency",
    "buffer_size": "number of updates per aggregation",
    "method.lr": "clients' learning rate",
    "method.steps": "number of local steps",
    "server_opt.lr": "server's learning rate",
    "clients": "number of clients",
}
"""What papers call the settings that are varied most. Others keep their names."""


def describe_differences(arms: Sequence[StyledArm], aliases: Aliases) -> list[str]:
    """Return `The concurrency is 5 (A, B) or 10 (C).` for each such setting."""
    settings = [settings_of(arm.runs[0].run) | {"run_set": ""} for arm in arms]
    names = dict.fromkeys([*differing(settings), *_other_numbers(settings)])
    names.pop("record_norms", None)  # it changes no result
    parts = []
    for name in names:
        arms_with = defaultdict[str, list[str]](list)
        for arm, own in zip(arms, settings, strict=True):
            if name in own and not (name == "buffer_size" and arm.runs[0].ignores_goal):
                arms_with[hide(as_text(own[name]), aliases)].append(arm.name)
        values = (f"{value} ({', '.join(who)})" for value, who in arms_with.items())
        words = WORDS.get(name) or f"setting {hide(name, aliases)}"
        if arms_with:
            parts.append(f"The {words} is {' or '.join(values)}.")
    return parts


def describe_changes(arms: Sequence[StyledArm], aliases: Aliases) -> list[str]:
    """Say for each later arm which of its settings, also policies, differ from the first's."""
    first, *others = (settings_of(arm.runs[0].run) for arm in arms)
    sentences = []
    for arm, own in zip(arms[1:], others, strict=True):
        changed = [name for name in own if name not in first or first[name] != own[name]]
        policies = [name.removesuffix(".type") for name in changed if name in first]
        names = [
            name
            for name in changed
            if not is_below(name, (*NAMES, "limits", "record_norms"))
            and (name in first or not is_below(name, policies))  # these come with their policy
        ]
        changes = ", ".join(f"{name} = {_plain(own[name])}" for name in names)
        has = hide(changes, aliases) or "no other settings"
        sentences.append(f"Compared with {arms[0].name}, {arm.name} has {has}.")
    return sentences


def _plain(value: object) -> str:
    return as_text(value).replace('"', "")


def _other_numbers(settings: Sequence[Settings]) -> list[str]:
    """Return the settings with several numbers among the arms that have them."""
    numbers = defaultdict[str, set[float]](set)
    for name, value in (item for own in settings for item in own.items()):
        if isinstance(value, int | float) and name not in NAMES and not name.startswith("limits."):
            numbers[name].add(value)
    return [name for name, values in numbers.items() if len(values) > 1]
