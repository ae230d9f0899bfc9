"""A new run that says something about a stored one, as a fork or a twin does, needs its inputs."""

from pathlib import Path

from flame.config.condition import Condition
from flame.config.world import World
from flame.errors import ConfigError
from flame.launch.final_warnings import log_ending
from flame.launch.lifecycle import run_set_of
from flame.launch.progress_ui import Ui
from flame.launch.run import Run, launching, start
from flame.runtime.twin import RecordedOrder
from flame.store.rundir import Parent, RunDir

REMEDY = "restore that, or run its condition again: `flame run`"


def run_beside(
    stored: RunDir,
    condition: Condition,
    world: World,
    runs: Path,
    ui: Ui | None,
    *,
    parent: Parent | None = None,
    order: RecordedOrder | None = None,
) -> Run:
    """Like `flame.run`. Raises ConfigError if files, data or weights aren't the stored run's."""
    subject = f"`{stored.label}` can't be {'forked' if parent else 'simulated'}"
    if changed := stored.changed_files():
        raise ConfigError(f"{subject}: {changed}", REMEDY)
    with launching(condition, world, ui) as launch:
        if (found := launch.prepared.differences_from(stored)).inputs:
            raise ConfigError(f"{subject}: it had {found}", REMEDY)
        ended = start(launch, run_set_of(stored), runs, parent, order)
        log_ending(ended, launch.ui)
        return ended
