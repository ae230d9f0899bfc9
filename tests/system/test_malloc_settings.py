"""The memory allocator keeps freed blocks, so that large tensors need no new pages."""

import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

FAULTS = """
import resource, sys
import numpy as np
from flame.system.malloc_settings import keep_freed_memory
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
from flame.system import malloc_settings as heap
heap.keep_freed_memory()
heap.KEPT, heap.LOOK_EVERY_S = 200 << 20, 0
trimmer, kept = heap.Trimmer(), []
before = psutil.Process().memory_info().rss
for count in (16, 32):
    kept.append([np.ones(1 << 20) for _ in range(count)][-1])
    trimmer.trim_if_grown()
    print((psutil.Process().memory_info().rss - before) >> 20)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="glibc's allocator is Linux's")
def test_gaps_are_returned_once_they_exceed_the_limit():
    """Freed arrays of 8 MiB lie below one that is kept: first 15 of them, and then 31."""
    done = subprocess.run([sys.executable, "-c", GAPS], check=True, capture_output=True, text=True)
    below_limit_mib, trimmed_mib = map(int, done.stdout.split())
    assert below_limit_mib > 120
    assert trimmed_mib < 40


LARGE_BLOCKS = """
import numpy as np, psutil
from flame.system import malloc_settings as heap
def grown_mib():
    return (psutil.Process().memory_info().rss - before) >> 20
before = psutil.Process().memory_info().rss
heap.keep_freed_memory(of_any_size=True)
block, above = np.ones(100 << 20, "uint8"), np.ones(1 << 20, "uint8")
del block
print(grown_mib())
heap.return_freed_memory()
print(grown_mib())
np.ones(200 << 20, "uint8")
print(grown_mib())
"""


@pytest.mark.skipif(sys.platform != "linux", reason="glibc's allocator is Linux's")
@pytest.mark.parametrize(
    ("users", "is_kept"),
    [
        ({}, True),
        ({"MALLOC_ARENA_MAX": "2"}, True),
        ({"MALLOC_MMAP_THRESHOLD_": "65536"}, False),
        ({"GLIBC_TUNABLES": "glibc.malloc.arena_max=2:glibc.malloc.mmap_max=9"}, False),
    ],
)
def test_a_large_block_is_kept_until_the_run_ends_unless_the_user_has_decided(users, is_kept):
    others = {
        name: text for name, text in os.environ.items() if "MALLOC" not in f"{name}{text}".upper()
    }
    command = [sys.executable, "-c", LARGE_BLOCKS]
    printed = subprocess.check_output(command, env=others | users, text=True)
    during_mib, *after_mib = map(int, printed.split())
    assert (during_mib > 90) == is_kept
    assert max(after_mib) < 20
