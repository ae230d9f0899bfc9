"""What tables and figures say of runs that the guard or `stop.rule` has ended.

Such a run may have reached its target later, so it is "stalled" or "stopped", and not "never".
"""

from collections.abc import Iterable

from flame.config.stops import STOPPED_EARLY
from flame.migrations.corrections import GUARD_SWITCH
from flame.telemetry.shown import RERUN

STALLED = "STALLED"
ENDED_BY_RULE: dict[str | None, str] = {STALLED: "stalled", STOPPED_EARLY: "stopped"}
MAY_LEARN_MORE = "a stalled run might have learned more; with `stall: null` in `stop` it goes on"


def word_for_missed(verdicts: Iterable[str | None], word: str = "never") -> str:
    """Return `stalled`, `stopped`, the usual word or several, for runs that missed a target."""
    words = {ENDED_BY_RULE.get(verdict, word) for verdict in verdicts}
    return " or ".join(sorted(words)) or word


def notes_on_stalls(stalled: Iterable[frozenset[str]]) -> list[str]:
    """stalled: the `legacy_settings` of each run that has stalled."""
    runs = [*stalled]
    notes = [MAY_LEARN_MORE]
    if any(GUARD_SWITCH in settings for settings in runs):
        notes.append(f"releases up to 0.11 let slow runs stall too soon; {RERUN}")
    return notes if runs else []
