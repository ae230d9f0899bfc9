"""Warnings about old spellings, and stand-ins for names that have changed."""

import sys
import warnings
from collections.abc import Callable, Mapping
from importlib import import_module
from operator import attrgetter
from pkgutil import resolve_name
from typing import Any

from pydantic import BaseModel

from flame.system.warning import Notice, tell_python

NAMES = {
    "flame.analysis.variance:compared": "flame.analysis.variance:compare_rules",
    "flame.figures.page:shown": "flame.figures.page:with_looks",
    "flame.figures.page:taken": "flame.figures.page:runs_by_name",
    "flame.policies.policy:Outside": "flame.migrations.plugins:Outside",
    "flame.policies.select:Standing": "flame.policies.select:TrainerHistory",
}
_PERTURB = "flame.methods.forward_gradient.perturb"
MODULES = {
    "flame.launch.screen.ui": "flame.launch.ui",
    "flame.learn.data": "flame.tasks.text.data",
    "flame.learn.data.dealt": "flame.analysis.skew",
    "flame.learn.params": "flame.vectors",
    "flame.learn.timing": "flame.runtime.compute.timing",
    "flame.policies.perturb": _PERTURB,
    "flame.policies.perturb.single": f"{_PERTURB}.mean_of",
} | {
    f"flame.policies.perturb.{name}": f"{_PERTURB}.{name}"
    for name in ("best_of", "combined", "guided", "mean_of", "noise", "split")
}
PERTURBATION = {
    "dealt": "assign_seed",
    "drawn": "random_count",
    "fits": "is_valid",
    "probes": "measured_probes",
    "sent": "rebuild_probes",
    "told": "upload_shape",
    "worth": "effective_probes",
}
"""Old and new names of the members of a perturbation."""


class FlameDeprecationWarning(FutureWarning):
    """An old spelling was used. It still works.

    Python would hide a DeprecationWarning that comes from a plug-in or from experiments.yaml.
    """


def deprecated(old: str, new: str) -> None:
    """Warn about an old spelling, at the line of the user's code that led here."""
    tell_python(Notice(f"`{old}` is deprecated; use `{new}`", FlameDeprecationWarning))


def print_as_lines(*others: type[Warning]) -> None:
    """For the command line: print each warning of flame's classes, or of these others, once
    and without a file and line of Python.
    """
    usual, seen = warnings.showwarning, set[str]()

    def show(message: Any, category: type[Warning], *place: Any, **more: Any) -> None:
        if category not in others and not category.__module__.startswith("flame."):
            usual(message, category, *place, **more)
        elif str(message) not in seen:
            seen.add(str(message))
            print(f"warning: {message}", file=sys.stderr)

    warnings.showwarning = show


def old_attribute(old: str, new: str) -> Any:
    """Return a property `old` that warns, and reads the attribute or dotted path `new`."""

    def read(owner: Any) -> Any:
        value, kind = attrgetter(new)(owner), type(owner).__name__
        deprecated(f"{kind}.{old}", f"{kind}.{new}")
        return value

    return property(read, doc=f"Deprecated: use `{new}`.")


def old_members(names: Mapping[str, str]) -> Callable[[Any, str], Any]:
    """Return the `__getattr__` of a policy. Unlike properties, it hides no setting of a plug-in."""

    def find(policy: Any, name: str) -> Any:
        if name not in names:
            return BaseModel.__getattr__(policy, name)  # type: ignore[attr-defined]
        deprecated(name, names[name])
        return getattr(policy, names[name])

    return find


def old_names(module: str) -> Callable[[str], Any]:
    """Return the `__getattr__` of a module that has lost one of `NAMES`."""

    def find(name: str) -> Any:
        new = NAMES.get(f"{module}:{name}")
        if new is None:
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        found = resolve_name(new)
        deprecated(f"{module}.{name}", getattr(found, "SUCCESSOR", new.replace(":", ".")))
        return found

    return find


def forward_modules(package: str, successor: str) -> None:
    """Make the `MODULES` of a package that has moved importable by their old names."""
    deprecated(package, successor)
    for old, new in MODULES.items():
        if f"{old}.".startswith(f"{package}."):
            sys.modules[old] = import_module(new)
            if old != package:
                setattr(sys.modules[package], old.rpartition(".")[2], sys.modules[old])
