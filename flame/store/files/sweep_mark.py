"""Marks the runs that only a sweep has asked for, or an earlier version of a tuned experiment.

A sweep chooses settings on its seeds, so these flatter the settings, and mustn't be averaged with
the experiment's own. The mark is an empty file in the run's folder. It goes when the experiment
itself asks for the run, with `--resume`. Runs of earlier releases have none.
"""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from flame.store.curve_file import CurveFile
from flame.store.rundir import RunDir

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
