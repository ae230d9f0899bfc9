"""flame is a discrete-event simulator for federated learning in PyTorch.

It tells you the time, traffic and energy that an algorithm needs to reach an accuracy.
"""

import lazy_loader

from flame.system import import_snapshot  # noqa: F401
from flame.system.root_settings_classes import ROOTS as _ROOTS

__version__ = "0.16.0"

# `__init__.pyi` lists the public names. Each is imported when it is first used.
__getattr__, __dir__, __all__ = lazy_loader.attach_stub(__name__, __file__)
# `from flame import *` would hide the `log` of `math`, or a user's own `Client` or `tasks`.
_ONLY_BY_NAME = {
    *("log", "methods", "policies", "tasks"),
    *("Client", "ClientProfile", "DecidingServer", "Job", "MessageCost", "Reply", "Server"),
    *("Clients", "Drawing", "Executor", "PlannedJob", "Table"),
}
__all__ = [name for name in __all__ if name not in _ONLY_BY_NAME]
_ROOTS.update({"": lambda: __getattr__("Condition"), "World.": lambda: __getattr__("World")})
