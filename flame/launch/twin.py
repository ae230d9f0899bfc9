"""The twin of a real run that lost trainers: a simulation that loses them at the same points.

Nobody could plan such a loss, so the plain simulation of the condition differs from there on. The
real run records after how many released rows each trainer went and came back, and that is all that
its decisions depend on besides the condition.
"""

from pathlib import Path

from flame.config.world import World
from flame.core.events import PeerChange
from flame.errors import ConfigError
from flame.launch.run import Run, run
from flame.launch.screen.ui import Ui
from flame.telemetry.rundir import RunDir

FOLDER = "twins"
"""Next to the real run, so that no figure takes a twin for a simulation of the condition."""


def unplanned(real: RunDir) -> tuple[PeerChange, ...]:
    """Return the trainers that a run lost and got back, in order; none in the fidelity tier."""
    if real.condition.tier != "exact":
        return ()
    rows = real.telemetry.frame("intrusion", "change")["change"].drop_nulls()
    return tuple(PeerChange(**each) for each in rows)


def needs_twin(real: Run) -> bool:
    """Whether a run lost trainers and wasn't cut short. A twin always goes on to the end."""
    is_whole = real.verdict not in ("INTERRUPTED", "CRASH", "WALL_CEILING")
    return is_whole and bool(unplanned(RunDir(real.path)))


def twin(path: Path | str, world: World | None = None, ui: Ui | None = None) -> Run:
    """Simulate the real run at `path`, with the trainers that it lost and got back.

    world: how to simulate.

    Raises ConfigError if it isn't a real run of the exact tier, or can't be simulated here.
    """
    real = RunDir(Path(path))
    if (real.world.kind, real.condition.tier) != ("real", "exact"):
        raise ConfigError(
            f"`{real.label}` isn't a real run of the exact tier, so it has no exact twin",
            "choose another one of `flame runs`",
        )
    world = world or World(level=real.world.level, blobs=real.world.blobs)
    world = world.model_copy(update={"unplanned": unplanned(real), "latency": None, "draw": 0})
    run_set = real.name.run_set if real.name else "custom"
    return run(
        real.runnable, world, run_set=run_set, runs=real.path.resolve().parent / FOLDER, ui=ui
    )
