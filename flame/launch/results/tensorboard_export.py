"""Writes a run's scalars as TensorBoard events.

The step of an evaluation is its version, that of a closed cycle its number. Events have the stamp
as their wall time, so TensorBoard's time axis shows simulated time. Missing values have no event.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from flame.analysis.run_metrics import LearningRun
from flame.errors import ConfigError

BESIDE = (
    "version",
    "stamp_ns",
    "commits",
    "time_s",
    "wall_s",
    "down_bytes",
    "up_bytes",
    "compute_s",
)
"""Columns of a curve that aren't metrics."""
CLOSED = ("variance", "grad_norm", "pool", "in_flight", "n_eff", "goal", "concurrency")

Scalar = tuple[str, float, int, float]
"""Tag, value, step, seconds."""


def scalars(learned: LearningRun) -> Iterator[Scalar]:
    """Yield all scalars, ordered by tag."""
    metrics = [name for name in learned.curve.columns if name not in BESIDE]
    for frame, group, step, names in (
        (learned.curve, "eval", "version", metrics),
        (learned.rounds, "close", "cycle", CLOSED),
    ):
        for name in names:
            for value, at, stamp in frame.select(name, step, "stamp_ns").drop_nulls().iter_rows():
                yield f"{group}/{name}", float(value), at, stamp / 1e9


def write_scalars(learned: LearningRun, folder: Path) -> int:
    """Write all scalars to one file. Returns their number.

    Raises ConfigError if the library isn't installed.
    """
    try:
        from tensorboardX import SummaryWriter
    except ModuleNotFoundError:
        raise ConfigError("`tensorboardX` isn't installed", "pip install tensorboardX") from None
    writer: Any = SummaryWriter(str(folder))
    count = 0
    for tag, value, step, seconds in scalars(learned):
        writer.add_scalar(tag, value, step, walltime=seconds)
        count += 1
    writer.close()
    return count
