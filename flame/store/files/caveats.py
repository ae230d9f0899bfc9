"""The warnings of a run that its tables repeat, `caveats.txt`. Most runs have none."""

from pathlib import Path

from flame.errors import TelemetryError
from flame.store.rundir import RunDir
from flame.system.durable import write_durably
from flame.system.warning import Doubt, ScoreCaveat

NAME = "caveats.txt"
WRONG = 1.5
"""The factor beyond which tables and figures withhold a cost."""
MISTIMED = "so tables show no time or energy"
"""The words by which `wrong_costs` knows such a caveat."""


def add_caveat(run: Path, text: str) -> None:
    lines = dict.fromkeys([*read_caveats(run), " ".join(text.splitlines())])
    write_durably(run / NAME, "\n".join(lines).encode(errors="replace"))


def mistimed_by(done: float, charged: float, what: str, remedy: str) -> str | Doubt:
    """Return the warning on work that was charged wrongly. A large error withholds the time."""
    if max(done, charged) > WRONG * min(done, charged):
        return ScoreCaveat(f"{what}, {MISTIMED}; {remedy}")
    return f"{what}; {remedy}"


def read_caveats(run: Path) -> list[str]:
    path = run / NAME
    return path.read_text("utf-8", "replace").splitlines() if path.is_file() else []


def accident_of(run: RunDir) -> str | None:
    """Say, without a subject, if a run's rounds have lacked clients that nobody planned to lose."""
    if run.world.kind != "real" and not run.world.unplanned:  # this spares reading its records
        return None
    try:
        end = run.telemetry.frame("run_end", "with_fewer", "by_accident")
        return next(iter(end.filter("by_accident")["with_fewer"]), None) or _without_lost(run)
    except TelemetryError:  # whoever reads its results reports that
        return None


def _without_lost(run: RunDir) -> str | None:
    """Say if rounds have closed while clients were lost, although others took their places."""
    frame = run.telemetry.frame
    lost_at: dict[str, int] = {}
    missed = set()
    for cycle, change in frame("intrusion", "cycle", "change").drop_nulls("change").rows():
        if not change["up"]:
            lost_at.setdefault(change["node"], cycle)
        elif lost_at.pop(change["node"], cycle) < cycle:
            missed.add(change["node"])
    for last in frame("run_end", "cycle")["cycle"]:
        missed |= {node for node, cycle in lost_at.items() if cycle < last}
    if missed:  # one that was to leave anyway is no accident
        missed -= set(frame("peer", "node", "up").filter(up=False)["node"])
    if not missed:
        return None
    more = f" and {len(missed) - 1} more" if len(missed) > 1 else ""
    return f"lost `{min(missed)}`{more} by accident and went on, so it never counts as the best"
