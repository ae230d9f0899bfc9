"""The warnings of a run that its reports repeat, in three files of text. Most runs have none."""

from pathlib import Path

from flame.errors import TelemetryError
from flame.store.rundir import RunDir
from flame.system.durable_files import write_durably
from flame.system.warning import Doubt, ScoreCaveat
from flame.user_code.code_copy import script_globals
from flame.user_code.importer import imported_as
from flame.user_code.module_values import Texts, changed_names, texts_of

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


# ---- The user's global variables that the simulation of a pair has changed, `changed.txt`.
#
# A right cache changes too, so only a failing report names them.


CHANGED_GLOBALS = "changed.txt"


def note_changed_globals(run: RunDir, of_script: Texts) -> None:
    """of_script: what `script_globals` has returned before the run."""
    names = changed_names(of_script, script_globals())
    if run.code and run.code.values:
        for name, module in imported_as(run.code.modules).items():
            before = run.code.values.texts.get(name, {})
            names += (f"{name}.{each}" for each in changed_names(before, texts_of(module)))
    if names:
        write_durably(run.path / CHANGED_GLOBALS, "\n".join(names).encode(errors="replace"))


def read_changed_globals(run: RunDir) -> list[str]:
    path = run.path / CHANGED_GLOBALS
    return path.read_text("utf-8", "replace").splitlines() if path.is_file() else []


# ---- Why a run under `delays` gives no time for doing less, `refuted_saving.txt`.
#
# Most runs don't have this file. Like the counted work, it is decided once, where the run starts.
# The server's process, resumes and replays read it.


REFUTED_SAVING = "refuted_saving.txt"


def write_refuted_saving(run: Path, finding: str) -> None:
    write_durably(run / REFUTED_SAVING, finding.encode())


def read_refuted_saving(run: Path) -> str | None:
    path = run / REFUTED_SAVING
    return path.read_text("utf-8", "replace") if path.is_file() else None
