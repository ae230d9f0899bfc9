"""What tables and figures say of runs that the guard has ended."""

from collections.abc import Iterable

from flame.migrations.corrections import GUARD_SWITCH
from flame.telemetry.shown import RERUN

MAY_LEARN_MORE = "a stalled run might have learned more; with `stall: null` in `stop` it goes on"


def notes_on_stalls(stalled: Iterable[frozenset[str]]) -> list[str]:
    """stalled: the `legacy_settings` of each run that has stalled."""
    runs = [*stalled]
    notes = [MAY_LEARN_MORE]
    if any(GUARD_SWITCH in settings for settings in runs):
        notes.append(f"releases up to 0.11 let slow runs stall too soon; {RERUN}")
    return notes if runs else []
