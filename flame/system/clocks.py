"""Clocks that can time a few milliseconds.

On Windows, the CPU clock ticks every 15.6 ms, and so does the monotonic one before Python 3.13.
The performance counter stands in for both, so other programs can lengthen a CPU time there.
"""

import sys
import time

monotonic_ns = time.perf_counter_ns if sys.platform == "win32" else time.monotonic_ns
process_time = time.perf_counter if sys.platform == "win32" else time.process_time
