"""Finds the values that a script has set in the user's modules, which remote workers would lack.

A worker's owner has allowed classes, but not that a launcher sets variables beside them. Only a new
process shows what an import alone gives.
"""

import os
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress

from flame.config.condition import Condition
from flame.config.plug_in_code import code_with_values, load_with_code, pickle_with_code
from flame.config.world import World
from flame.errors import ConfigError
from flame.runtime.compute.executors import enter_process, fork_server, without_main
from flame.system.one_call import memoized
from flame.user_code.secrets import IGNORES
from flame.user_code.values import LostValues, named, set_by_script


def check_remote_values(condition: Condition, world: World) -> None:
    """Raise ConfigError if the run has such values."""
    if not world.remote:
        return
    code = code_with_values(condition)
    if code.cells or not (code.values and code.values.texts):
        return
    key = check_remote_values, repr(code.values.texts)
    if names := memoized(key, lambda: _ask_new_process(condition)):
        raise ConfigError(
            f"workers on other hosts wouldn't get {named(names)} as your script has set it",
            "write the value into its module, or make it a field of your class; if it changes no"
            f" result, list it in `{IGNORES}`",
        )


def _ask_new_process(condition: Condition) -> list[str]:
    with ProcessPoolExecutor(1, fork_server(), enter_process, (dict(os.environ),)) as pool:
        with without_main():
            answer = pool.submit(_set_by_script, pickle_with_code(condition))
        with suppress(Exception):  # the run's own processes say why they fail
            return answer.result()
    return []


def _set_by_script(pickled: bytes) -> list[str]:
    try:
        load_with_code(pickled)
    except LostValues as lost:
        return lost.names
    return set_by_script()
