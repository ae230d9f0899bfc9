"""Runs a program that must not outlive the process that started it: `python -m
flame.real.brokers.orphan_guard PROGRAM ARGS...`

    launcher --pipe on stdin--> guard --dies with its parent--> program

When stdin closes, the launcher has exited, and the guard terminates the program. If the guard
itself is killed, the kernel kills the program (Linux). Signals are passed on to the program, and
its exit code is returned.
"""

import os
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from types import FrameType

from flame.system.processes import dying_with_parent

GRACE_S = 3.0


def main(command: list[str]) -> int:
    """Run `command` and return its exit code."""
    child = subprocess.Popen(command, stdin=subprocess.DEVNULL, **dying_with_parent())

    def pass_on(number: int, frame: FrameType | None) -> None:
        child.send_signal(number)

    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, pass_on)
    threading.Thread(target=_end_with_stdin, args=(child,), daemon=True).start()
    return child.wait()


def _end_with_stdin(child: subprocess.Popen[bytes]) -> None:
    wait_for_end_of_stdin()
    child.terminate()
    try:
        child.wait(GRACE_S)
    except subprocess.TimeoutExpired:
        child.kill()


def wait_for_end_of_stdin() -> None:
    """Return when stdin closes: when the process at the other end has exited."""
    with suppress(OSError):
        while os.read(0, 4096):
            pass


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
