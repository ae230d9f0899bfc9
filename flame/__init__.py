"""flame is a discrete-event simulator for federated learning in PyTorch.

It tells you the time, traffic and energy that an algorithm needs to reach an accuracy.
"""

import lazy_loader

from flame.system import first_import as _first_import  # noqa: F401
from flame.system.setting_roots import ROOTS as _ROOTS

__version__ = "0.12.0"

# `__init__.pyi` lists the public names. Each is imported when it is first used.
__getattr__, __dir__, __all__ = lazy_loader.attach_stub(__name__, __file__)
__all__.remove("log")  # or `from flame import *` would hide that of `math`
_ROOTS.update({"": lambda: __getattr__("Condition"), "World.": lambda: __getattr__("World")})
