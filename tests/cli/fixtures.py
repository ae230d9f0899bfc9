"""Fixtures: a folder with its own experiments.yaml, and the command line in it."""

import errno
import io
import os
import platform
import re
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest
import yaml
from typer.testing import CliRunner, Result

from flame.cli import app, consoles

SECTIONS: dict[str, Any] = yaml.safe_load("""
baselines:
  gated: {select: {type: random}, commit: [{type: variance, threshold: 0.3}, {type: cap, max: 9}]}
  plain: {commit: [agg_goal], loop: async, method: backprop, server_opt: {type: sgd, lr: 0.5}}
run_sets:
  small:
    about: four clients on made-up data
    task: {type: toy, samples: 32}
    clients: 4
    buffer_size: 2
    concurrency: 3
    delays: {values: [0.05, 0.06, 0.08]}
    eval: {rows: 64}
    stop: {cycles: 5}
    baselines: [gated, plain]
    seeds: [1]
""")

Flame = Callable[..., Result]
Refused = Callable[..., str]


def terminal(monkeypatch: pytest.MonkeyPatch, width: int) -> None:
    """Set the width of the terminal for the rest of the test."""
    monkeypatch.setenv("COLUMNS", str(width))
    consoles.out.cache_clear()
    consoles.err.cache_clear()


@pytest.fixture
def sections() -> dict[str, Any]:
    """The sections of experiments.yaml. A test may change them before it runs a command."""
    return yaml.safe_load(yaml.safe_dump(SECTIONS))  # type: ignore[no-any-return]


@pytest.fixture
def flame(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, sections: dict[str, Any]) -> Flame:
    """Return a function that runs `flame ...` in an empty folder."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FLAME_DATA", str(tmp_path / "data"))
    terminal(monkeypatch, 140)

    def invoke(*arguments: str, answer: str | None = None) -> Result:
        (tmp_path / "experiments.yaml").write_text(yaml.safe_dump(sections))
        return CliRunner().invoke(app, arguments, input=answer)

    return invoke


@pytest.fixture
def inaccessible(monkeypatch: pytest.MonkeyPatch) -> Callable[[Path], Path]:
    """Return a function that makes a folder unreadable, like one of another user.

    Permissions wouldn't stop root, so this patches the functions that list and open files.
    """

    def close(folder: Path) -> Path:
        def guarded(call: Callable[..., Any]) -> Callable[..., Any]:
            def refuse(path: Any = ".", *rest: Any, **named: Any) -> Any:
                place = Path(os.path.abspath(path)) if isinstance(path, str | os.PathLike) else None
                if place is not None and (
                    folder in place.parents or (folder == place and call in listings)
                ):
                    raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))
                return call(path, *rest, **named)

            return refuse

        listings = (os.scandir, os.listdir)
        for module, name in (
            (os, "stat"),
            (os, "lstat"),
            (os, "scandir"),
            (os, "listdir"),
            (os, "unlink"),
            (io, "open"),
        ):
            monkeypatch.setattr(module, name, guarded(getattr(module, name)))
        return folder

    return close


@pytest.fixture
def started_processes(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """How processes were started from now on. None of them really starts."""
    platform.processor()  # libraries ask for it when they are imported; it runs `uname`, once
    ways: list[str] = []

    def instead(way: str) -> Callable[..., int]:
        def start(*arguments: Any) -> int:
            ways.append(way)
            raise OSError(f"no process may be started, {way} was asked for one")

        return start

    of_posix = ("subprocess._fork_exec", "_posixsubprocess.fork_exec", "os.fork", "os.posix_spawn")
    for way in ["_winapi.CreateProcess"] if os.name == "nt" else of_posix:
        monkeypatch.setattr(way, instead(way))
    return ways


@pytest.fixture
def refused(flame: Flame, tmp_path: Path, started_processes: list[str]) -> Refused:
    """Return a function that checks that a command is refused.

    The message must have a remedy and contain the given names. The function returns it. The command
    must start no process and write nothing into the folder of runs.
    """

    def written() -> list[Path]:
        return [path for path in sorted(tmp_path.rglob("*")) if "runs" in path.parts]

    def invoke(arguments: Sequence[str], *names: str) -> str:
        before = written()
        result = flame(*arguments)
        assert (result.exit_code, started_processes, written()) == (2, [], before), result.output
        message = " ".join(
            re.split("gate ━+", result.output)[-1].split()
        )  # the gate stands below a table of all fields
        assert [name for name in names if name not in message] == [], message
        assert re.search("hint: |; |--help", message), message
        return message

    return invoke
