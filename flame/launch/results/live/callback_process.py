"""Runs a callback in a process of its own, where no crash, hang or random draw reaches the run.

The run appends each call as a line to a temporary file, and the other process follows that
file. A pipe would block the run once a stuck logger has let it fill up.

The process's output isn't shown. At its end, a run waits at most a minute for it.
"""

import faulthandler
import json
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryFile
from time import sleep
from typing import Any, BinaryIO

import psutil

from flame.launch.results.live.callback import Callback
from flame.launch.results.live.trackers import create
from flame.system.processes import apart_from_terminal, end_group

END_S = 60.0
"""How long a run that has ended waits for its logger."""
POLL_S = 0.2
CHUNK_BYTES = 1 << 16


class LoggerError(Exception):
    """The process of a logger has failed."""


class CallbackProcess(Callback):
    """Stands in for the callback with this name. Each call raises LoggerError if that failed."""

    def __init__(self, name: str) -> None:
        self.name = name

    def on_start(self, run: Path, settings: Mapping[str, Any]) -> None:
        self._calls = NamedTemporaryFile(prefix="flame-", delete=False)  # noqa: SIM115
        self._output = TemporaryFile()  # noqa: SIM115
        self._process = subprocess.Popen(
            [sys.executable, "-P", "-m", __name__, self.name, self._calls.name, str(os.getpid())],
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=self._output,
            env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path), "PYTHONIOENCODING": "utf-8"},
            **apart_from_terminal(),  # so that it still logs the end after Ctrl-C
        )
        self._send("on_start", str(run.resolve()), settings)

    def on_evaluation(self, round: int, metrics: Mapping[str, float]) -> None:
        if self._process.poll() is not None:
            self._wait()
            raise LoggerError("its process ended before the run")
        self._send("on_evaluation", round, metrics)

    def on_end(self, verdict: str) -> None:
        self._send("on_end", verdict)
        self._wait()

    def _send(self, *call: Any) -> None:
        try:
            self._calls.write(json.dumps(call).encode() + b"\n")
            self._calls.flush()
        except OSError:
            self._kill()
            raise

    def _wait(self) -> None:
        with _removing(self._calls.name), self._calls, self._output:
            try:
                code = self._process.wait(END_S)
            except subprocess.TimeoutExpired:
                self._kill()
                raise LoggerError(f"it hadn't finished {END_S:g} s after the run") from None
            if code != 0:
                self._output.seek(0)
                lines = self._output.read().decode(errors="replace").strip().splitlines()
                errors = [line.removeprefix(FAILED) for line in lines if line.startswith(FAILED)]
                raise LoggerError(errors[-1] if errors else f"its process ended with code {code}")

    def _kill(self) -> None:
        end_group(self._process.pid, kill=True)  # with the helpers of its library
        self._process.wait()


@contextmanager
def _removing(file: str) -> Iterator[None]:
    """Both processes try, since either may be killed, and Windows lets only the last one."""
    try:
        yield
    finally:
        with suppress(OSError):
            os.unlink(file)


# ---- in the logger's process

FAILED = "flame logger failed: "
"""Marks the error among all that a library prints."""


def _has_ended(pid: int) -> bool:
    with suppress(psutil.Error):
        process = psutil.Process(pid)
        is_another = process.create_time() > psutil.Process().create_time()
        return is_another or process.status() == psutil.STATUS_ZOMBIE
    return True


def _calls(file: BinaryIO, parent: int) -> Iterator[list[Any]]:
    """Yield the calls of a run as they come. If its process dies, the last one says so."""
    rest = b""
    while True:
        is_orphan = _has_ended(parent)
        chunk = file.read(CHUNK_BYTES)
        *lines, rest = (rest + chunk).split(b"\n")
        yield from map(json.loads, lines)
        if not chunk and is_orphan:
            yield ["on_end", "CRASH"]
        elif not chunk:
            sleep(POLL_S)


def _serve(name: str, file: BinaryIO, parent: int) -> None:
    callback = create(name)
    for method, *arguments in _calls(file, parent):
        if method == "on_start":
            arguments[0] = Path(arguments[0])
        if method == "on_end":
            # A run that was killed can't end a stuck logger.
            faulthandler.dump_traceback_later(2 * END_S, exit=True)
        getattr(callback, method)(*arguments)
        if method == "on_end":
            return


if __name__ == "__main__":
    try:
        with _removing(sys.argv[2]), open(sys.argv[2], "rb", buffering=0) as calls:
            # Where an open file can lose its name, no kill leaves it behind.
            with suppress(OSError):
                os.unlink(calls.name)
            _serve(sys.argv[1], calls, int(sys.argv[3]))
    except Exception as error:
        sys.exit(f"\n{FAILED}{type(error).__name__}: {' '.join(str(error).split())}")
