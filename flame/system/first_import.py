"""When flame was imported, and which modules were there before. All others are younger."""

import sys
from time import process_time, sleep, time

TICK_S = 0.02
"""The time of a file may lag behind the clock by this much."""

# Python can start within a tick, so a file from just before that would seem edited since.
sleep(max(0, TICK_S - process_time()))
TIME, MODULES = time(), frozenset(sys.modules)
