"""Locks on open files. The system frees one when its holder ends, even by a kill.

Lock libraries can't look at a lock without write access, so the system is called directly.
"""

import os
import sys
from contextlib import suppress
from time import monotonic, sleep
from typing import IO

RETRY_S = 0.02

if sys.platform == "win32":
    import ctypes
    import msvcrt
    import struct

    _KERNEL = ctypes.WinDLL("kernel32", use_last_error=True)
    _FAIL_IMMEDIATELY, _EXCLUSIVE, _LOCK_VIOLATION = 1, 2, 33
    _OVERLAPPED = struct.pack("PPQP", 0, 0, 1 << 40, 0)
    """Windows lets no other process read a locked byte, so it is one far behind the file's end."""

    def _call(function: str, file: IO[bytes], *flags: int) -> None:
        handle = ctypes.c_void_p(msvcrt.get_osfhandle(file.fileno()))
        if not _KERNEL[function](handle, *flags, 0, 1, 0, ctypes.create_string_buffer(_OVERLAPPED)):
            code = ctypes.get_last_error()
            raise BlockingIOError if code == _LOCK_VIOLATION else ctypes.WinError(code)

    def _lock(file: IO[bytes], shared: bool) -> None:
        _call("LockFileEx", file, _FAIL_IMMEDIATELY | (0 if shared else _EXCLUSIVE))

    def _unlock(file: IO[bytes]) -> None:
        _call("UnlockFileEx", file)

else:
    import fcntl

    def _lock(file: IO[bytes], shared: bool) -> None:
        fcntl.flock(file, fcntl.LOCK_NB | (fcntl.LOCK_SH if shared else fcntl.LOCK_EX))

    def _unlock(file: IO[bytes]) -> None:
        fcntl.flock(file, fcntl.LOCK_UN)


def try_lock(file: IO[bytes], wait_s: float = 0.0, *, shared: bool = False) -> bool | None:
    """Whether the lock was taken in time; None if the file system has no locks."""
    until = monotonic() + wait_s
    while True:
        try:
            _lock(file, shared)
        except BlockingIOError:
            if monotonic() >= until:
                return False
            sleep(RETRY_S)
        except OSError:
            return None
        else:
            return True


def unlock(file: IO[bytes]) -> None:
    """Free a lock now. Closing the file doesn't while a fork or a mapping still has it."""
    with suppress(OSError):
        _unlock(file)


def touch(file: IO[bytes]) -> None:
    """Set the time of an open file, so that other hosts see it."""
    os.utime(file.fileno() if os.utime in os.supports_fd else file.name)
    os.fsync(file.fileno())
