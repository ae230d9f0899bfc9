"""Says if a table has held-out scores of only some clients."""

from collections.abc import Iterator, Sequence

from flame.analysis.budget import Budget
from flame.analysis.held_out import SCORED_SHARE
from flame.analysis.opened import OpenedRun


def notes_on_scored_clients(
    name: str, arm: Sequence[OpenedRun], target: float | None, budget: Budget | None, window: int
) -> Iterator[str]:
    """Yield the least share of clients behind a row's numbers. target: one of `held_out`."""
    runs = [run for run in arm if SCORED_SHARE in run.curve]
    shares = {
        f"within {budget}" if budget else "at the end": [
            budget.last_row(run).get(SCORED_SHARE) if budget else run.final(SCORED_SHARE)
            for run in runs
        ]
    }
    if target is not None:
        shares["at the target"] = [
            run.cost_to(target, SCORED_SHARE, "held_out", window) for run in runs
        ]
    least = {when: min(filter(None, found), default=1) for when, found in shares.items()}
    if few := [f"{100 * share:.3g} % {when}" for when, share in least.items() if share < 1]:
        yield (
            f"{name}: held-out scores are only of the clients that have trained, as few as"
            f" {', and '.join(few)}"
        )
