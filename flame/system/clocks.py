"""A CPU clock that can time a few milliseconds.

On Windows, the CPU clock ticks every 15.6 ms. The performance counter stands in for it, so other
programs can lengthen a CPU time there.
"""

import sys
import time

process_time = time.perf_counter if sys.platform == "win32" else time.process_time
