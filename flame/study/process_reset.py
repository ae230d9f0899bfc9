"""Clears a process for its next run, where a new one would have to import torch again.

The user's modules are forgotten, so the next run executes them anew. Libraries can't be, so they
are compared: torch's switches and global hooks, and the public names of `WATCHED` and of each
library that a user's module has imported as a whole. If one differs, the process isn't used again.
Nor is it if a trained tensor has outlived its run. Other state deep in a library isn't seen.
"""

import gc
import os
import sys
from types import ModuleType
from typing import Any

from flame.tasks.inherited import SEEN
from flame.tasks.torch_mode import chosen_precision
from flame.user_code.code import Code, keep_running
from flame.user_code.modules import is_users

WATCHED = ("builtins", "numpy", "torch", "torch.nn", "torch.nn.functional")
CHANGED_BY_ANY_RUN = ("flame", "sys", "tempfile", "torch.optim", "warnings")


class Leftovers:
    """Create it before a job is loaded, since an import may patch a library too."""

    def __init__(self) -> None:
        self._imported, self._switches = {*sys.modules}, _switches()
        self._trained = {*SEEN}
        self._libraries = {name: _contents(name) for name in WATCHED if name in sys.modules}

    def watch_imports(self) -> None:
        """Call this when the job is loaded."""
        own = self._users_modules()
        values = (value for name in own for value in vars(sys.modules[name]).values())
        names = {value.__name__ for value in values if isinstance(value, ModuleType)}
        for name in names.intersection(sys.modules).difference(own, CHANGED_BY_ANY_RUN):
            self._libraries.setdefault(name, _contents(name))

    def clear(self) -> bool:
        """Forget the run's code. Returns whether the process is fit for another run."""
        keep_running(Code())
        for name in self._users_modules():
            del sys.modules[name]
        gc.collect()  # the modules may hold a data set
        if SEEN - self._trained:
            return False
        return self._switches == _switches() and all(
            _is_unchanged(before, _contents(name)) for name, before in self._libraries.items()
        )

    def _users_modules(self) -> list[str]:
        return [name for name in sys.modules.keys() - self._imported if is_users(name)]


def _switches() -> list[object]:
    if (torch := sys.modules.get("torch")) is None:
        return [os.getcwd()]
    owners = map(sys.modules.__getitem__, ("torch.nn.modules.module", "torch.optim.optimizer"))
    hooks = [value for each in owners for name, value in vars(each).items() if "_hooks" in name]
    return [
        os.getcwd(),
        torch.get_default_dtype(),
        torch.get_default_device(),
        torch.is_grad_enabled(),
        torch.are_deterministic_algorithms_enabled(),
        torch.backends.mkldnn.enabled,
        chosen_precision(),
        [len(each) for each in hooks if isinstance(each, dict)],
    ]


def _contents(library: str) -> dict[str, list[Any]]:
    """Return each public value with its parts. They are kept alive, so their ids stay theirs."""
    values = [*vars(sys.modules[library]).items()]
    return {
        name: [value, *_parts(value)]
        for name, value in values
        if not name.startswith("_") and not issubclass(type(value), ModuleType)
    }


def _parts(value: Any) -> list[Any]:
    if issubclass(type(value), type):
        return [*filter(callable, vars(value).values())]
    if issubclass(type(value), dict):
        return [*value, *value.values()]
    return [*value] if issubclass(type(value), list | set) else []


def _is_unchanged(before: dict[str, list[Any]], after: dict[str, list[Any]]) -> bool:
    return before.keys() == after.keys() and all(
        [*map(id, before[name])] == [*map(id, after[name])] for name in before
    )
