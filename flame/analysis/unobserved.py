"""The notes of tables and captions on what their runs haven't observed.

Each cause has one note, however many rows it concerns. None of them is a warning, since sparse
evaluations and early stops are what the user has asked for.
"""

from collections.abc import Iterable, Iterator, Sequence

from flame.analysis.observed import ROUNDING, ObservedBudget, ObservedRun, ObservedTarget

GAPS = "unscored rounds "
"""How the note on the rounds between evaluations begins."""
OF_THE_ROUNDS, OF_A_BUDGET = 1 / 5, 1 / 10
"""Unscored rounds are noted if they exceed this share, or if they could change a conclusion."""


def notes_for_caption(
    runs: Sequence[ObservedRun], reaching: Sequence[ObservedTarget] | None
) -> list[str]:
    """Return the notes of a figure of evaluations. reaching: for costs to a target, else None."""
    if reaching is None:
        return [*note_on_last_model(runs), *note_on_stops(runs)]
    short = sum(run.is_stopped and not its.row for run, its in zip(runs, reaching, strict=True))
    stopped = f"{short} of {len(runs)} runs were stopped before they reached the target"
    return [*([stopped] if short else []), *note_on_gaps(gaps_to_target(reaching))]


def gaps_to_target(runs: Sequence[ObservedTarget]) -> Iterator[str]:
    """Yield what unscored rounds do to the costs to a target, for `note_on_gaps`."""
    if (share := max((run.unscored_share for run in runs), default=0)) > OF_THE_ROUNDS:
        yield (
            f"could hide that a run reached the target in up to {100 * share:.0f} % fewer rounds"
            " (or still fewer, if its score is noisy)"
        )
    if any(run.is_hidden for run in runs):
        yield "could hide a reached target"
    # One sparse curve seldom shows how far a score swings, so all of them count.
    fall = max((run.fall for run in runs), default=0)
    if any(run.shortfall < fall for run in runs):
        yield "could hide a brief stay at the target, since scores also fall"


def gaps_in_budget(runs: Sequence[ObservedBudget]) -> Iterator[str]:
    """Yield what unscored rounds do to the values within a budget, for `note_on_gaps`."""
    share = max((1 - run.used for run in runs if run.after), default=0)
    if share > OF_A_BUDGET + ROUNDING:
        yield f"take up to {100 * share:.0f} % of the budget"


def note_on_gaps(effects: Iterable[str]) -> Iterator[str]:
    """Yield one note with all effects of unscored rounds, if they have any."""
    if listed := ", and ".join(dict.fromkeys(effects)):
        yield f"{GAPS}{listed}; a lower `eval.every` evaluates more often"


def note_on_stops(runs: Sequence[ObservedRun]) -> Iterator[str]:
    """Say if final values are of runs that a target or a rule has ended before their limit."""
    if stopped := [run for run in runs if run.is_stopped]:
        rounds = sorted(run.commits for run in stopped)
        after = " to ".join(map(str, dict.fromkeys([rounds[0], rounds[-1]])))
        yield (
            f"{len(stopped)} of {len(runs)} runs were stopped before their limit, after {after}"
            f" {_step(stopped[0])}{'s' if rounds[-1] > 1 else ''},"
            " so their final values are of less training"
        )


def note_on_last_model(runs: Sequence[ObservedRun]) -> Iterator[str]:
    """Say if final values aren't those of the final model, as `eval.every` skips the last round."""
    if early := [run for run in runs if run.unscored_rounds]:
        first = early[0]
        yield (
            f"{len(early)} of {len(runs)} runs were last evaluated before their end, as at"
            f" {_step(first)} {first.commits - first.unscored_rounds} of {first.commits};"
            " repeating their command scores the end"
        )


def _step(run: ObservedRun) -> str:
    return "round" if run.is_in_rounds else "commit"
