"""Starts, groups and ends processes.

Windows can't ask another process to end, but only kill it. What must end in order is therefore
told through a pipe or the stop file. Windows can't list a process group either, so its members
have the leader's pid in their environment, which their children inherit.
"""

import ctypes
import gc
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from multiprocessing import get_context, get_start_method, set_start_method
from multiprocessing.context import SpawnContext
from typing import Any, cast

import psutil

CAN_FORK = sys.platform == "linux"
"""Windows has no fork, and the libraries of macOS, Metal too, don't survive one."""
USER_SIGNALS: list[int] = [signal.SIGUSR1] if hasattr(signal, "SIGUSR1") else []
LOW_PRIORITY: int = getattr(psutil, "BELOW_NORMAL_PRIORITY_CLASS", 10)
GROUP = "FLAME_PROCESS_GROUP"
_PR_SET_PDEATHSIG = 1

if sys.platform == "win32":
    from multiprocessing.connection import PipeConnection

    PipeEnd = PipeConnection
else:
    from multiprocessing.connection import Connection

    PipeEnd = Connection


def start_context(*, from_server: bool) -> SpawnContext:
    """Return what forks the fork server or this process; without fork, what starts a new Python."""
    method = "forkserver" if from_server else "fork"
    return cast(SpawnContext, get_context(method if CAN_FORK else "spawn"))


def fork_by_default() -> None:
    """Let the workers of a user's `DataLoader` be forks, if the system has them.

    Python's default, a fork server, would run the script again, and can't import a run's classes.
    """
    set_start_method("fork" if CAN_FORK else None, force=True)


@contextmanager
def forking_by_default() -> Iterator[None]:
    """Do so for a while in the user's own process, unless it has chosen `spawn`."""
    before = get_start_method(allow_none=True)
    if before != "spawn":
        fork_by_default()
    try:
        yield
    finally:
        set_start_method(before, force=True)


def collect_only_in_forks() -> None:
    """Switch the garbage collector off. A fork has it on, but only for its own objects."""
    if sys.platform == "linux":
        gc.disable()
        os.register_at_fork(before=gc.freeze, after_in_child=gc.enable)


def apart_from_terminal(group: int | None = None) -> dict[str, Any]:
    """Return the arguments of `Popen` for a process that Ctrl-C doesn't reach.

    group: the process group to join, or 0 for a new one. Without it, it leads a new session.
    """
    if sys.platform == "win32":
        return {"creationflags": subprocess.CREATE_NEW_PROCESS_GROUP}
    return {"start_new_session": True} if group is None else {"process_group": group}


def dying_with_parent() -> dict[str, Any]:
    """Return the arguments of `Popen` for a process that Linux kills when this one ends."""
    if sys.platform == "linux":
        return {"preexec_fn": lambda: ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)}
    return {}


def block_ctrl_c() -> None:
    """Keep Ctrl-C from this process, whatever handler it sets later."""
    if sys.platform == "win32":
        ctypes.windll.kernel32.SetConsoleCtrlHandler(None, True)
    else:
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])


def signal_self(number: int = signal.SIGTERM) -> None:
    """Let the main thread handle a signal. Any thread may call this."""
    if sys.platform == "win32":
        signal.raise_signal(number)
    else:
        os.kill(os.getpid(), number)  # this also interrupts a wait of the main thread


def terminate(pid: int) -> None:
    """Send TERM. On Windows, kill the process and its descendants, as it can't pass that on."""
    with suppress(psutil.Error):
        process = psutil.Process(pid)
        descendants = process.children(recursive=True) if sys.platform == "win32" else []
        for each in (process, *descendants):
            with suppress(psutil.Error):
                each.terminate()


def pin_to(cores: Sequence[int]) -> None:
    """Keep this process on these cores, if any are given and the system can."""
    if cores and hasattr(os, "sched_setaffinity"):
        os.sched_setaffinity(0, cores)


def join_group(group: int) -> None:
    """Join a process group, or lead a new one if `group` is 0."""
    if sys.platform == "win32":
        os.environ[GROUP] = str(group or os.getpid())
    else:
        os.setpgid(0, group)


def process_groups() -> dict[int, list[int]]:
    """Return the pids in each process group."""
    found: dict[int, list[int]] = {}
    for pid in psutil.pids():
        with suppress(OSError, psutil.Error, KeyError, ValueError):
            found.setdefault(_group_of(pid), []).append(pid)
    return found


def _group_of(pid: int) -> int:
    if sys.platform == "win32":
        return int(psutil.Process(pid).environ()[GROUP])
    return os.getpgid(pid)


def is_group_alive(group: int) -> bool:
    if sys.platform == "win32":
        return group in process_groups()
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(group, 0)
        return group != 0
    return False


def end_group(group: int, *, kill: bool) -> None:
    """Send TERM or KILL to the group that a child of this process leads; to none if it is 0."""
    if not group:
        return
    if sys.platform == "win32":
        for pid in {group, *process_groups().get(group, ())}:
            terminate(pid)
    else:
        with suppress(ProcessLookupError, PermissionError):  # macOS refuses a group of zombies
            os.killpg(group, signal.SIGKILL if kill else signal.SIGTERM)
