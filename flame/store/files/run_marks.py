"""Marks in a run's folder: what `flame repeat` has found, and that only a sweep has asked for the
run, or an earlier version of a tuned experiment.

A sweep chooses settings on its seeds, so these flatter the settings, and mustn't be averaged with
the experiment's own. The mark is an empty file in the run's folder. It goes when the experiment
itself asks for the run, with `--resume`. Runs of earlier releases have none.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import orjson
from pydantic import TypeAdapter

from flame.store.curve_file import CurveFile
from flame.store.flame_code import FlameCode, code_edits
from flame.store.rundir import RunDir
from flame.system.durable_files import write_durably

OF_SWEEP = "of_sweep"
"""The name of the file, and the key in a curve file."""


def mark(run: Path, *, is_of_sweep: bool) -> None:
    """Record who has last asked for a run."""
    if is_of_sweep:
        if not (run / OF_SWEEP).exists():
            (run / OF_SWEEP).touch()
        return
    with suppress(OSError):  # most runs have none, and a kept one may be read-only
        (run / OF_SWEEP).unlink()


def is_of_sweep(run: RunDir) -> bool:
    """Whether only a sweep has asked for a run."""
    return run.has(OF_SWEEP) if isinstance(run, CurveFile) else (run.path / OF_SWEEP).exists()


def swept_seeds_note(seeds: Iterable[int], option: str = "`--seeds`") -> str | None:
    """Say that these seeds were left out; None if there are none. option: what chooses seeds."""
    names = [*map(str, sorted({*seeds}))]
    if not names:
        return None
    seeds_named = f"seed{'s' if len(names) > 1 else ''} {', '.join(names)}"
    return (
        f"the experiment's own settings are shown without {seeds_named}, which only a sweep has"
        f" run, or an earlier version of it; {option} chooses any"
    )


# ---- What `flame repeat FOLDER` has found for the arm of an outdated run, as a file in that run.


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
