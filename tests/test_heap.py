"""The memory allocator keeps freed blocks, so that large tensors need no new pages."""

import subprocess
import sys

import pytest

FAULTS = """
import resource, sys
import numpy as np
from flame.system.heap import keep_freed_memory
if sys.argv[1] == "kept":
    keep_freed_memory()
def touched():
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    for _ in range(4):
        [np.ones(1 << 20) for _ in range(8)]
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before
touched()
print(touched())
"""


def page_faults(how: str) -> int:
    """Return the page faults of a new process that creates eight arrays of 8 MiB, four times."""
    done = subprocess.run(
        [sys.executable, "-c", FAULTS, how], check=True, capture_output=True, text=True
    )
    return int(done.stdout)


@pytest.mark.skipif(sys.platform != "linux", reason="glibc's allocator is Linux's")
def test_freed_blocks_are_used_again() -> None:
    """8 MiB are 2048 pages. If blocks are kept, no array is mapped a second time."""
    assert page_faults("kept") < 2048 < page_faults("plain")


GAPS = """
import numpy as np, psutil
from flame.system import heap
heap.keep_freed_memory()
trimmer = heap.Trimmer()
kept = [np.ones(1 << 20) for _ in range(32)][-1]
for now in (heap.monotonic(), heap.monotonic() + heap.TRIM_EVERY_S):
    heap.monotonic = lambda: now
    trimmer.trim_if_due()
    print(psutil.Process().memory_info().rss >> 20)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="glibc's allocator is Linux's")
def test_gaps_are_returned_only_when_it_is_time():
    """31 freed arrays of 8 MiB lie below one that is kept."""
    done = subprocess.run([sys.executable, "-c", GAPS], check=True, capture_output=True, text=True)
    too_early_mib, due_mib = map(int, done.stdout.split())
    assert too_early_mib - due_mib > 200
