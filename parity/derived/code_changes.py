"""Whether the code that made a run is still the code that is here: flame's, and the user's."""

from functools import reduce
from operator import or_

from flame.store.flame_code import CodeEdits
from flame.store.provenance import baseline_digest, flame_edits, origin_of
from flame.store.run_differences import edits_of_user
from parity.run_pair import Pair, Run


def edits_since(run: Run) -> dict[str, CodeEdits]:
    """Return what has changed since a run, by whose code it is; empty if nothing has."""
    found = {"flame's": flame_edits(run.dir), "your": CodeEdits(files=(*edits_of_user(run.dir),))}
    return {owner: edits for owner, edits in found.items() if edits}


def changed_code(pair: Pair) -> str | None:
    """Say whose code has changed since which run, and what to run again; None if nothing has."""
    outdated = {run.side: edits for run in pair.runs if (edits := run.derived(edits_since))}
    recorded = {origin_of(run.dir).baseline for run in pair.runs} - {None}
    if recorded - {baseline_digest(run.dir.condition) for run in pair.runs}:
        name = pair.real.dir.condition.baseline
        return f"flame's baseline `{name}` has changed since; run both again (`--mode both`)"
    if not outdated:
        return None
    owners = sorted({owner for edits in outdated.values() for owner in edits})
    where = CodeEdits()
    for edits in outdated.values():
        where = reduce(or_, edits.values(), where)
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
