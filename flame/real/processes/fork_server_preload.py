"""Only the fork server imports this. It does once what each of its processes would do at its start.

The server makes next to no garbage. Looking for it would slow down imports, and would make
each process copy the pages that it shares with the others.
"""

import atexit
import os
from importlib import import_module

from flame.system.processes import collect_only_in_forks


def _prepare() -> None:
    from flame.config import Condition, World
    from flame.config.baselines import shipped_baselines
    from flame.runtime.storage.run_files import libraries
    from flame.store.flame_code import todays_code
    from flame.system.flame_source import code_digest, later_sources

    for name in ("numpy.random", "flame.real.processes.entry_points"):
        import_module(name)
    for model in (Condition, World):
        model.model_rebuild()
    shipped_baselines()
    code_digest()
    later_sources()
    todays_code()
    libraries()


collect_only_in_forks()
atexit.register(os._exit, 0)  # finalizing is slow, and triton would report frozen objects as leaks
_prepare()
