"""Facts about this machine that each system keeps in another place, or not at all."""

import os
import platform
import socket
import subprocess
import sys
from contextlib import suppress
from math import inf
from pathlib import Path

CPU_INFO, DRIVER = Path("/proc/cpuinfo"), Path("/proc/driver/nvidia/gpus")
SHORT_FOLDERS = ("/tmp", "/var/tmp", "/dev/shm")
"""Temporary folders of Linux whose paths leave room for the name of a socket."""
DEVICES = "/dev"
SYSTEM_FOLDERS = (
    *("/dev/pts", "/dev/fd", "/proc", "/sys", "/etc"),
    *("/bin", "/usr/bin", "/usr/lib", "/usr/share"),
)
"""They hold no data of users. Nor does `DEVICES` itself, but `/dev/shm` may."""
ASK_S = 10.0
MAX_PATH = 259


def this_host() -> dict[str, str]:
    """Return the host's name, the id of its running kernel, and that of its set of process ids."""
    found = {"host": socket.gethostname(), "boot": "", "pids": ""}
    with suppress(OSError):
        found["boot"] = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        found["pids"] = os.readlink("/proc/self/ns/pid")
    return found


def processor_name() -> str:
    if sys.platform == "darwin":
        with suppress(OSError, subprocess.SubprocessError):
            command = ["/usr/sbin/sysctl", "-n", "machdep.cpu.brand_string"]
            return subprocess.check_output(command, text=True, timeout=ASK_S).strip()
    if sys.platform == "win32":  # its libraries round otherwise, so notes on hosts must name it
        return f"{platform.processor()} under Windows"
    first = _first_core()
    of_arm = (f"{key} {first[key]}" for key in ("CPU implementer", "CPU part") if key in first)
    return first.get("model name") or ", ".join(of_arm) or platform.processor()


def _first_core() -> dict[str, str]:
    with suppress(OSError):
        rows = [line.partition(":") for line in CPU_INFO.read_text(errors="replace").splitlines()]
        return {key.strip(): value.strip() for key, _, value in reversed(rows)}
    return {}


def mapped_files() -> list[range]:
    """Return the addresses at which this process has files; none where the system doesn't say."""
    maps = Path("/proc/self/maps")
    rows = [line.split() for line in maps.read_bytes().splitlines()] if maps.exists() else []
    return [range(*(int(at, 16) for at in row[0].split(b"-"))) for row in rows if row[4] != b"0"]


def user_id() -> int | None:
    """Return the number by which files name this user; None on Windows, where they don't."""
    return os.getuid() if hasattr(os, "getuid") else None


def is_anothers(file: Path) -> bool:
    """Whether another user owns a file. On Windows, any outside this user's profile counts so."""
    if not os.path.isfile(file):
        return False
    if (own := user_id()) is None:
        return not file.resolve().is_relative_to(Path.home().resolve())
    return file.stat().st_uid != own


def changed_ns(status: os.stat_result) -> int:
    """Return when a file last changed. On Windows, `st_ctime` is when it was created."""
    return status.st_mtime_ns if sys.platform == "win32" else status.st_ctime_ns


def longest_path() -> float:
    """Return how many characters a path may have. Only Windows has a limit that runs can meet."""
    if sys.platform == "win32":
        import winreg

        name = r"SYSTEM\CurrentControlSet\Control\FileSystem"
        with suppress(OSError), winreg.OpenKey(winreg.HKEY_LOCAL_MACHINE, name) as key:
            if winreg.QueryValueEx(key, "LongPathsEnabled")[0]:
                return inf
        return MAX_PATH
    return inf
