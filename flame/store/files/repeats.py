"""What `flame repeat FOLDER` has found for the arm of an outdated run, as a file in that run."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import orjson
from pydantic import TypeAdapter

from flame.store.flame_code import FlameCode, code_edits
from flame.system.durable import write_durably

REPEATED = "repeated.json"


@dataclass(frozen=True, slots=True)
class RepeatedArm:
    """One run of the arm was made again.

    arm: its name for the user.
    flame: the code that repeated it. The finding says nothing about any other.
    """

    arm: str
    is_same: bool
    flame: Sequence[FlameCode]

    def write(self, run: Path) -> None:
        write_durably(run / REPEATED, orjson.dumps(self))


_REPEATED = TypeAdapter(RepeatedArm)


def repeated_arm(run: Path, today: FlameCode | None = None) -> RepeatedArm | None:
    """Return what was found with today's code; None if the arm is still to be repeated."""
    try:
        found = _REPEATED.validate_json((run / REPEATED).read_bytes())
    except OSError, ValueError:
        return None
    return found if found.flame and not code_edits(found.flame, today) else None
