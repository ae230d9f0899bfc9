"""Lets large data be compared with those of a run of 0.14 or before (`Origin.former`)."""

from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Protocol, cast

import orjson

from flame.config.condition import Condition
from flame.store.provenance import NAME, Origin
from flame.tasks.generators import keep_generators
from flame.tasks.task import OpenTask


class LargeData(Protocol):
    """An open task whose digests may be those of large data."""

    def former_digests(self) -> dict[str, str]:
        """Return what those releases had in place of `contents` and the digest of the data."""


@keep_generators()
def with_former_digests(origin: Origin, task: OpenTask) -> Origin:
    """Hash the data of an open task as those releases did, unless that gives the same digests."""
    if not origin.lacks_former_digests:
        return origin
    return replace(origin, former=cast(LargeData, task).former_digests())


def has_former_runs(runs: Path, condition: Condition) -> bool:
    """Whether a folder has such a run of this task, which tables will show beside a new one."""
    task = orjson.dumps(condition.task.type)
    for file in runs.glob(f"*/{NAME}"):
        with suppress(OSError):  # another job may be removing the run
            # Most runs of a folder can be passed over without parsing them.
            is_new = b'"former": {' in file.read_bytes()
            if not is_new and task in (file.parent / "condition.json").read_bytes():
                return True
    return False
