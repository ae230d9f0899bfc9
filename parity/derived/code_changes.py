"""Whether the code that made a run is still the code that is here: flame's, and the user's."""

from dataclasses import dataclass

from flame.store.flame_code import CodeEdits
from flame.store.provenance import baseline_digest, flame_edits, origin_of
from flame.store.run_differences import edits_of_user
from parity.run_pair import Pair, Run


@dataclass(frozen=True, slots=True)
class Edits:
    """What has changed since a run."""

    of_flame: CodeEdits
    of_user: tuple[str, ...]

    def __bool__(self) -> bool:
        return bool(self.of_flame or self.of_user)


def edits_since(run: Run) -> Edits:
    """Compare the code that a run has recorded with today's."""
    return Edits(flame_edits(run.dir), tuple(edits_of_user(run.dir)))


def changed_code(pair: Pair) -> str | None:
    """Say whose code has changed since which run, and what to run again; None if nothing has."""
    outdated = {run.side: edits for run in pair.runs if (edits := run.derived(edits_since))}
    recorded = {origin_of(run.dir).baseline for run in pair.runs} - {None}
    if recorded - {baseline_digest(run.dir.condition) for run in pair.runs}:
        name = pair.real.dir.condition.baseline
        return f"flame's baseline `{name}` has changed since; run both again (`--mode both`)"
    if not outdated:
        return None
    owners = ["flame's"] if any(edits.of_flame for edits in outdated.values()) else []
    owners += ["your"] if any(edits.of_user for edits in outdated.values()) else []
    where = CodeEdits()
    for edits in outdated.values():
        where |= edits.of_flame | CodeEdits(files=edits.of_user)
    mode = "both" if len(outdated) == 2 else next(iter(outdated))
    since, again = {
        "both": ("both runs", "both"),
        "real": ("the real run", "the real side"),
        "sim": ("the simulation", "the simulation"),
    }[mode]
    return (
        f"{' and '.join(owners)} code has changed since {since} ({where}); run {again} again"
        f" (`--mode {mode}`)"
    )
