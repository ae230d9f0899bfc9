"""What a replay of journals gives or raises. Readers of runs know no more of the runtime."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from flame.core.time import in_seconds
from flame.store.rundir import RunDir

SAME = ("model", "stamp_ns", "cohort", "variance", "committed", "reason", "accepts", "rejects")


def same_in_equal_cycles(run: RunDir) -> tuple[str, ...]:
    """Return the fields of `agg_round` that a rebuild or a fork of this run must arrive at."""
    return SAME if run.is_of_first_release else (*SAME, "state")  # 0.1 had another digest


class CorruptFile(Exception):
    """A file of a run that was changed or cut, or written by another version of flame."""


class CorruptJournal(CorruptFile):
    """A journal that can't be read."""


class OtherSchema(CorruptJournal):
    """A journal written by another version of flame."""


class Divergence(Exception):
    """A replayed step isn't the recorded one."""

    def __init__(self, node: str, step: int, now: int, what: str) -> None:
        super().__init__(f"step {step} of {node} at {in_seconds(now):.3f} s: {what}")
        self.node, self.step, self.now = node, step, now


@dataclass(slots=True)
class NodeReplay:
    """The result for one node.

    difference: the first difference, at `step` and `now`.
    skipped: why it wasn't replayed.
    """

    node: str
    steps: int = 0
    difference: str | None = None
    skipped: str | None = None
    step: int | None = None
    now: int | None = None


class Replayer(Protocol):
    """Runs the roles again. The module `flame.runtime.replay` is one."""

    def replay(self, run: Path) -> list[NodeReplay]: ...

    def lacks_results(self, run: Path) -> bool: ...

    def recorded_steps(self, run: Path, path: Path) -> Iterator[dict[str, Any]]: ...

    def recorded_fields(self, path: Path) -> dict[str, set[str]]: ...
