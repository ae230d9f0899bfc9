"""Truncates the files of workers to a checkpoint of their server.

A worker's files have their own order and clock, which is one network delay behind the server's.
They are truncated before the first line that is later than the checkpoint, or that belongs to a
later assignment. Work that is repeated appears twice, once per incarnation, as after any restart of
a worker.
"""

import os
from pathlib import Path
from typing import Any

import orjson

from flame.core.messages import SERVER


def rewind(run: Path, now: int, newest: int) -> int:
    """Truncate the files to `now` (ns since ready) and to assignments up to `newest`.

    Returns how many incarnations the workers had.
    """
    lives = 0
    for folder in ("telemetry", "journal"):
        for path in (run / folder).glob("*.jsonl"):
            worker, _, life = path.stem.rpartition("-")
            if worker != SERVER:
                _truncate(path, now, newest)
                lives = max(lives, int(life) + 1)
    return lives


def _truncate(path: Path, now: int, newest: int) -> None:
    """Truncate a file before the first line that is later or incomplete."""
    size = 0
    with path.open("rb") as file:
        for line in file:
            # After a loss of power, the end of a file may be zeros.
            is_whole = line.endswith(b"\n") and b"\0" not in line
            if not is_whole or _is_later(orjson.loads(line), now, newest):
                break
            size += len(line)
    os.truncate(path, size)


def _is_later(line: dict[str, Any], now: int, newest: int) -> bool:
    """line: a record of the telemetry, or the header or a step of a journal."""
    if "record" in line:
        return bool(line["t_ns"] > now or line["record"].get("id", 0) > newest)
    if (step := line.get("step")) is None:
        return False
    event = step["event"]
    return bool(step["now"] > now or event.get("job", event.get("msg", {}).get("id", 0)) > newest)
