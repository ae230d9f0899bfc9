"""The warnings of a run that its tables repeat, `caveats.txt`. Most runs have none."""

from pathlib import Path

from flame.errors import TelemetryError
from flame.system.durable import write_durably
from flame.telemetry.rundir import RunDir

NAME = "caveats.txt"


def add_caveat(run: Path, text: str) -> None:
    lines = dict.fromkeys([*read_caveats(run), " ".join(text.splitlines())])
    write_durably(run / NAME, "\n".join(lines).encode(errors="replace"))


def read_caveats(run: Path) -> list[str]:
    path = run / NAME
    return path.read_text("utf-8", "replace").splitlines() if path.is_file() else []


def accident_of(run: RunDir) -> str | None:
    """Say, without a subject, if a run's rounds have lacked clients that nobody planned to lose."""
    if run.world.kind != "real" and not run.world.unplanned:  # this spares reading its records
        return None
    try:
        end = run.telemetry.frame("run_end", "with_fewer", "by_accident")
    except TelemetryError:  # whoever reads its results reports that
        return None
    return next(iter(end.filter("by_accident")["with_fewer"]), None)
