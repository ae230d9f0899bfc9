"""Truncates the files of workers to a checkpoint of their server.

A worker's files have their own order and clock, which is one network delay behind the server's.
They are truncated before the first line that is later than the checkpoint, or that belongs to a
later assignment. Work that is repeated appears twice, once per incarnation, as after any restart of
a worker.
"""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import orjson

from flame.core.messages import SERVER

Later = Callable[[dict[str, Any]], bool]


def rewind(run: Path, now: int, newest: int) -> int:
    """Truncate the files to `now` (ns since ready) and to assignments up to `newest`.

    Returns how many incarnations the workers had.
    """
    lives = 0
    for folder, later in (
        ("telemetry", _is_later(now, newest)),
        ("journal", _stepped_later(now, newest)),
    ):
        for path in (run / folder).glob("*.jsonl"):
            worker, _, life = path.stem.rpartition("-")
            if worker != SERVER:
                _truncate(path, later)
                lives = max(lives, int(life) + 1)
    return lives


def _truncate(path: Path, later: Later) -> None:
    """Truncate a file before the first line that is later or incomplete."""
    size = 0
    with path.open("rb") as file:
        for line in file:
            # After a loss of power, the end of a file may be zeros.
            if not line.endswith(b"\n") or b"\0" in line or later(orjson.loads(line)):
                break
            size += len(line)
    os.truncate(path, size)


def _is_later(now: int, newest: int) -> Later:
    return lambda line: line["t_ns"] > now or line["record"].get("id", 0) > newest


def _stepped_later(now: int, newest: int) -> Later:
    def later(line: dict[str, Any]) -> bool:
        step = line.get("step")
        if step is None:
            return False
        event = step["event"]
        return bool(
            step["now"] > now or event.get("job", event.get("msg", {}).get("id", 0)) > newest
        )

    return later
