"""flame is a discrete-event simulator for federated learning in PyTorch.

It tells you the time, traffic and energy that an algorithm needs to reach an accuracy.
"""

import sys as _sys

import lazy_loader

from flame.migrations import modules as _former
from flame.system import import_snapshot  # noqa: F401
from flame.system.root_settings_classes import ROOTS as _ROOTS

__version__ = "0.16.0.dev0"

# `__init__.pyi` lists the public names. Each is imported when it is first used.
_sys.meta_path.insert(0, _former.MovedModules())
_find_public, __dir__, __all__ = lazy_loader.attach_stub(__name__, __file__)
# `from flame import *` would hide the `log` of `math`, or a user's own `Client` or `tasks`.
_ONLY_BY_NAME = {
    *("log", "methods", "policies", "tasks"),
    *("Client", "ClientProfile", "DecidingServer", "Job", "MessageCost", "Reply", "Server"),
    *("Clients", "Drawing", "Executor", "PlannedJob", "Table"),
}
__all__ = [name for name in __all__ if name not in _ONLY_BY_NAME]
__all__ += list(_former.REMOVED["flame"])  # for stored code that imports `*`
_ROOTS.update({"": lambda: __getattr__("Condition"), "World.": lambda: __getattr__("World")})


def __getattr__(name: str) -> object:
    is_removed = name in _former.REMOVED["flame"]
    return _former.find_removed("flame", name) if is_removed else _find_public(name)
