"""The cores and the memory that this process may use, which a batch job or container may limit."""

import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from math import ceil
from pathlib import Path

import psutil

MEMBERSHIP, GROUPS = Path("/proc/self/cgroup"), Path("/sys/fs/cgroup")
MEMORY_FILES = (
    ("memory.max", "memory.current", ""),
    ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_"),
)
"""Limit, use, and prefix of the keys in `memory.stat`, for cgroup v2 and v1."""
CORES = "FLAME_CORES"
"""The variable that keeps a process to fewer cores than it could use."""
CPU_FILES = (("cpu.max",), ("cpu.cfs_quota_us", "cpu.cfs_period_us"))


def cores() -> list[int]:
    """Return the cores that this process may run on; empty if unknown."""
    return sorted(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else []


def usable_cores() -> int:
    """Return how many cores this process can keep busy."""
    found = [len(cores()) or os.cpu_count() or 1]
    for group in _groups("cpu"):
        for names in CPU_FILES:
            with suppress(OSError, ValueError, ZeroDivisionError):  # no limit is `max`, or -1
                text = " ".join((group / name).read_text() for name in names)
                quota, period = map(int, text.split())
                found.append(ceil(quota / period))
    # Not every cluster enforces what it grants.
    found += map(_variable, ("SLURM_CPUS_ON_NODE", "SLURM_CPUS_PER_TASK", CORES))
    return min(count for count in found if count > 0)


def available_memory() -> int:
    """Return the bytes that this process can still take. Cached files count as free."""
    found = [int(psutil.virtual_memory().available)]
    for group in _groups("memory"):
        for limit, used, prefix in MEMORY_FILES:
            with suppress(OSError, ValueError):
                left = int((group / limit).read_text()) - int((group / used).read_text())
                found.append(max(0, left + _cached(group, prefix)))
    if granted := _granted_memory():
        found.append(max(0, granted - psutil.Process().memory_info().rss))
    return min(found)


def _granted_memory() -> int:
    """Return the bytes of this task of a SLURM job, by its share of the cores; 0 for no limit."""
    on_node = _variable("SLURM_CPUS_ON_NODE") or _variable("SLURM_CPUS_PER_TASK") or 1
    own = min(on_node, _variable("SLURM_CPUS_PER_TASK") or on_node)
    megabytes = _variable("SLURM_MEM_PER_NODE") or _variable("SLURM_MEM_PER_CPU") * on_node
    is_one_of_several = _variable("SLURM_STEP_NUM_TASKS") > 1
    return (megabytes * own // on_node if is_one_of_several else megabytes) << 20


def _variable(name: str) -> int:
    """Return the count in a variable of the environment; 0 if it has none."""
    text = os.environ.get(name, "").strip()
    return int(text) if text.isdecimal() else 0


def peak_memory() -> int:
    """Return the most bytes that this process has had in RAM."""
    if sys.platform == "win32":
        return int(psutil.Process().memory_info().peak_wset)
    import resource

    unit = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit


def _cached(group: Path, prefix: str) -> int:
    try:
        stat = dict(line.split() for line in (group / "memory.stat").read_text().splitlines())
        return sum(int(stat.get(prefix + key, 0)) for key in ("active_file", "inactive_file"))
    except OSError, ValueError:
        return 0


def _groups(controller: str) -> Iterator[Path]:
    """Yield the control group of this process and those above it. Each may have a limit."""
    with suppress(OSError, ValueError):
        for line in MEMBERSHIP.read_text().splitlines():
            _, controllers, name = line.split(":", 2)
            if not controllers or controller in controllers.split(","):
                root, path = GROUPS / (controllers and controller), Path(name.lstrip("/"))
                yield from (root / each for each in (path, *path.parents))
