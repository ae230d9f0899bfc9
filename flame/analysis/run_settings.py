"""The settings of runs as flat names and values, and those in which runs differ."""

import json
from collections import defaultdict
from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any

from flame.config.checks.differences import as_counted, flat_settings, is_below
from flame.config.fingerprint import SHARED
from flame.policies.setting_aliases import shown_path
from flame.store.arms import world_settings
from flame.store.rundir import RunDir

Settings = Mapping[str, Any]
NAMES = ("run_set", "baseline", "seed", "world")
"""They name a run, so they are shown apart from the settings that differ."""
COMMON = (*SHARED, "world")
"""What the baselines of an experiment should have in common."""
OF_AN_ALGORITHM = ("buffer_size", "task.trainable", "eval.every", "eval.initial", "world")
"""Common settings in which rows may differ and still be rivals."""


def settings_of(run: RunDir) -> dict[str, Any]:
    """Return each field of a run's condition, such as `method.lr`, its `run_set` and `world`.

    `baseline` is the condition's `name`, so a run without one has that of its algorithm.
    """
    fields = flat_settings(run.condition)
    fields |= {"run_set": run.name.run_set if run.name else "", "world": run.world.kind}
    fields["baseline"] = run.condition.name
    return fields | world_settings(run)


def value_of(run: Settings, name: str) -> Any:
    """Return the value of a setting. If it has parts in this run, that is its type or all parts."""
    if name in run:
        return run[name]
    parts = {key.removeprefix(f"{name}."): run[key] for key in run if is_below(key, [name])}
    return parts.get("type", parts or None)


def listed(names: Sequence[str]) -> str:
    """List settings that differ, for a note. If a policy's type is one, its parts are implied."""
    policies = [name.removesuffix(".type") for name in names if name.endswith(".type")]
    shown = (name for name in names if name.endswith(".type") or not is_below(name, policies))
    return ", ".join(f"`{name}`" for name in shown)


def differing(runs: Sequence[Settings]) -> list[str]:
    """Return the settings that are needed to tell runs apart, besides their `NAMES`.

    Baselines differ in many policies, but their name says so. So a policy counts if it differs
    among the runs of one baseline, and task, data, devices and world if they differ in an
    experiment.
    """
    found = set[str]()
    for group in _grouped(runs, ("run_set", "baseline")):
        found |= _varying(group)
    for group in _grouped(runs, ("run_set",)):
        found |= {name for name in _varying(group) if name.partition(".")[0] in COMMON}
    return [name for name in _names(runs) if name in found]


def _varying(runs: Sequence[Settings]) -> set[str]:
    """Return what differs. A setting doesn't count if the type of its policy determines it."""
    runs = [as_counted({**run}) for run in runs]
    names = [name for name in _names(runs) if name not in NAMES and not name.startswith("limits.")]
    varying = {name for name in names if _varies(name, runs)}
    needed = set[str]()
    for name in varying:
        parts = name.split(".")
        parents = [".".join(parts[:length]) for length in range(1, len(parts))]
        types = [key for parent in parents for key in (parent, f"{parent}.type") if key != name]
        groups = _grouped(runs, [key for key in types if key in varying and _is_type(key, runs)])
        if any(_varies(name, group) for group in groups):
            needed.add(name)
    return needed


def _is_type(name: str, runs: Sequence[Settings]) -> bool:
    """A list of rules, such as `commit`, has their types as its value."""
    return name.endswith(".type") or all(isinstance(run.get(name), list) for run in runs)


def _varies(name: str, runs: Sequence[Settings]) -> bool:
    return [run.get(name) for run in runs].count(runs[0].get(name)) < len(runs)


def _names(runs: Iterable[Settings]) -> list[str]:
    return list(dict.fromkeys(name for run in runs for name in run))


def _grouped(runs: Sequence[Settings], names: Sequence[str]) -> Iterable[list[Settings]]:
    groups: dict[Hashable, list[Settings]] = defaultdict(list)
    for run in runs:
        groups[tuple(as_text(run.get(name)) for name in names)].append(run)
    return groups.values()


def as_text(value: Any) -> str:
    """Format the value of a setting as it is written in YAML. Numbers keep all their digits."""
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)


def sort_key(value: Any) -> tuple[bool, float, str]:
    """Order the values of a setting: numbers by size, and then the others as text."""
    if isinstance(value, int | float):
        return False, value, ""
    return True, 0, as_text(value)


def describe(run: Settings, names: Sequence[str]) -> str:
    """Return some settings of a run as `method.lr=0.1 clients=5`, without those that it lacks."""
    words = (f"{name}={as_text(run[name])}" for name in names if name in run)
    return " ".join(shown_path(each, is_async=run.get("loop") == "async") for each in words)
