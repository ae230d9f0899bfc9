"""Whether the user's code has read inputs on another host, where the launcher can't compare them.

Each life of such a worker writes `reads/w1-0.jsonl`, which travels with its records. It has only
their number, since the names are its owner's business.
"""

from collections.abc import Iterable
from pathlib import Path

from flame.system.durable_files import write_durably

FOLDER = "reads"


def write_reads(run: Path, worker: str, life: int, count: int | None) -> None:
    """count: None while it isn't known, which it stays if the worker is killed."""
    text = "null" if count is None else count
    write_durably(run / FOLDER / f"{worker}-{life}.jsonl", f"{text}\n".encode())


def may_have_read(run: Path, workers: Iterable[str]) -> list[str]:
    """Return those that aren't known to have read nothing."""
    return [
        worker
        for worker in workers
        if {file.read_bytes().strip() for file in run.glob(f"{FOLDER}/{worker}-*.jsonl")} != {b"0"}
    ]
