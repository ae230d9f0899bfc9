"""Makes `print` and `breakpoint()` of a user's code behave in the processes that flame starts."""

import sys
from functools import cache

CALL_LOG = "FLAME_CALL_LOG"
"""The variable that gives the processes of a traced run the arguments of their `CallLog`."""
ONE_PROCESS = "a debugger needs the terminal, which only a simulation with `--pool 0` has"


def prepare_child() -> None:
    """Such a process has no terminal, and may be killed before it has flushed what it printed."""
    sys.breakpointhook = lambda *arguments, **named: _say_once()
    if sys.__stdout__ is not None and not sys.__stdout__.closed:
        sys.__stdout__.reconfigure(line_buffering=True)


@cache
def _say_once() -> None:
    print(f"note: `breakpoint()` is skipped: {ONE_PROCESS}", file=sys.__stderr__)
