"""Whether the code that made a run is still the code that is here: flame's, and the user's."""

from contextlib import suppress
from dataclasses import dataclass

from flame.system.source import code_digest, files_changed_since
from flame.telemetry.rundir import RunDirError
from parity.evidence import Pair, Run

SHOWS_RUNS = ("flame/analysis/", "flame/cli/", "flame/figures/", "flame/portal/")
UNUSED_BY = {
    "real": (*SHOWS_RUNS, "flame/runtime/sim.py", "flame/launch/simulating.py", "flame/testbed/"),
    "sim": (*SHOWS_RUNS, "flame/real/"),
}
"""Files whose edits can't change a run of this world."""
NAMED = 3


@dataclass(frozen=True, slots=True)
class Edits:
    """What has changed since a run. An earlier release hasn't recorded which files of flame."""

    has_other_flame: bool
    of_flame: tuple[str, ...]
    of_user: tuple[str, ...]

    def __bool__(self) -> bool:
        return self.has_other_flame or bool(self.of_user)


def edits_since(run: Run) -> Edits:
    """Compare the code that a run has recorded with today's. Cached."""
    own = _edited_modules(run)
    if set(run.frame("run_meta", "code")["code"].drop_nulls()) <= {code_digest()}:
        return Edits(False, (), own)
    marks = run.dir.code_files
    changed = [] if marks is None else files_changed_since(marks)
    used = tuple(file for file in changed if not file.startswith(UNUSED_BY[run.dir.world.kind]))
    return Edits(bool(used or not changed), used, own)


def _edited_modules(run: Run) -> tuple[str, ...]:
    """Return the user's files that have other code now. Reading them executes nothing."""
    with suppress(RunDirError):  # the replay reports a damaged copy
        if run.dir.code:
            return tuple(run.dir.code.edited_files())
    return ()


def changed_code(pair: Pair) -> str | None:
    """Say whose code has changed since which run, and what to run again; None if nothing has."""
    outdated = {run.side: edits for run in pair.runs if (edits := run.derived(edits_since))}
    if not outdated:
        return None
    owners = ["flame's"] if any(edits.has_other_flame for edits in outdated.values()) else []
    owners += ["your"] if any(edits.of_user for edits in outdated.values()) else []
    files = sorted({file for each in outdated.values() for file in each.of_flame + each.of_user})
    rest = f" and {len(files) - NAMED} more" if len(files) > NAMED else ""
    where = f" ({', '.join(files[:NAMED])}{rest})" if files else ""
    mode = "both" if len(outdated) == 2 else next(iter(outdated))
    since, again = {
        "both": ("both runs", "both"),
        "real": ("the real run", "the real side"),
        "sim": ("the simulation", "the simulation"),
    }[mode]
    return (
        f"{' and '.join(owners)} code has changed since {since}{where}; run {again} again"
        f" (`--mode {mode}`)"
    )
