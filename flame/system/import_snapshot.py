"""When flame was imported, which modules were there before, and what the script said then."""

import sys
from contextlib import suppress
from time import process_time, sleep, time

TICK_S = 0.02
"""The time of a file may lag behind the clock by this much."""

# Python can start within a tick, so a file from just before that would seem edited since.
sleep(max(0, TICK_S - process_time()))
TIME, MODULES = time(), frozenset(sys.modules)
SCRIPT = b""
with (
    suppress(KeyError, OSError, TypeError),
    open(vars(sys.modules["__main__"])["__file__"], "rb") as _file,
):
    SCRIPT = _file.read()
