"""Determines when a run reached a target or used up a budget, despite the gaps in its curve.

`eval.every` leaves rounds without an evaluation, and a stop rule may end a run before its limit. So
tables, figures, tuning and the portal all ask here between which two costs a run got to a target,
or why it didn't. This file also writes the notes that tell readers of these gaps.

Between two evaluations, the score is taken to lie between theirs, and all rounds to cost the same.
So only the curve is needed, and curve files give the same answers as their runs. A note says if the
scores swing too much for that.
"""

from bisect import bisect
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import inf
from statistics import fmean
from typing import Any

import numpy as np
import polars as pl

from flame.analysis import learning_curve
from flame.config.stop_rules import STOPPED_EARLY
from flame.cumulative_costs import COSTS
from flame.store.curve_file import UNFINISHED

Row = Mapping[str, Any]
"""A row of a learning curve, with one evaluation's score and costs; empty if there is none."""
Span = tuple[float, float]
"""The least and the most that a value could be if each round had been evaluated."""

CONVERGED, STALLED = "CONVERGED", "STALLED"
ENDED_BY_RULE = {STALLED: "stalled", STOPPED_EARLY: "stopped", CONVERGED: "stopped"}
"""What a table shows in place of "never" if a stop rule ended a run before it met the target."""
ORDERLY = ("COMPLETED", "DID_NOT_CONVERGE", *ENDED_BY_RULE)
"""The verdicts of runs that have neither failed nor been cut short."""
LIMITED = {"rounds": "commits", "cycles": "commits", "accepts": "uploads", "runtime_s": "time_s"}
"""For each limit of `stop`, a column of the curve that counts the same thing, or less."""
PEAKS = {cost.column for cost in COSTS if cost.total == "max"}
ROUNDING = 1e-9
"""The relative tolerance of comparisons: a sum of floats may seem to exceed an equal limit."""


@dataclass(frozen=True, slots=True)
class ObservedTarget:
    """What a run's curve shows of when it reached a target score.

    row: the evaluation that reached the target; empty if none did.
    earliest: the first round that could have reached it, had all been evaluated; None if none.
    before, after: the last evaluation up to that round, and the next one.
    shortfall: the least by which an earlier evaluation after a gap missed the target.
    fall: the most by which the score got worse from one evaluation to the next.
    """

    row: Row
    earliest: int | None
    before: Row
    after: Row
    shortfall: float = inf
    fall: float = 0.0

    @property
    def is_hidden(self) -> bool:
        """Whether no evaluation reached the target, but a round without one may have."""
        return not self.row and self.earliest is not None

    @property
    def unscored_share(self) -> float:
        """The share of the rounds to the target that more frequent evaluations might take off."""
        rounds: int = self.row.get("commits", 0)
        return (rounds - self.earliest) / rounds if rounds and self.earliest else 0.0

    def span(self, cost: str, *, interpolates: bool = True) -> Span | None:
        """Return the least and the most that the target may have cost; None if it wasn't reached.

        interpolates: whether all rounds between two evaluations are taken to cost the same.
            Otherwise they may be free, which is certain but crude.
        """
        if self.earliest is None or (self.row and self.row.get(cost) is None):
            return None
        least, following = self.before.get(cost) or 0, self.after.get(cost)
        if cost in PEAKS:
            least = least or following or 0
        elif following is not None and (interpolates or cost == "commits"):
            start = self.before.get("commits", 0)
            least += (following - least) * (self.earliest - start) / (self.after["commits"] - start)
        return least, self.row.get(cost, inf)


@dataclass(frozen=True, slots=True)
class ObservedBudget:
    """What a run's curve shows of how far it got within a budget.

    row: the last evaluation within the budget.
    after: the next evaluation, if rounds before it may still be within the budget; else empty.
    used: the share of the budget that `row` has used.
    limits: the budget, as a limit for each column of the curve.
    """

    row: Row
    after: Row
    used: float
    limits: Mapping[str, float]

    def span(self, column: str) -> Span | None:
        """Return the bounds of a column's value at the moment when the budget ran out.

        If even the first evaluation exceeds the budget, both bounds come from it.
        """
        values = (row[column] for row in (self.row, self.after) if row.get(column) is not None)
        ends = [min(value, self.limits.get(column, inf)) for value in values]
        return (min(ends), max(ends)) if ends else None


@dataclass(frozen=True, slots=True)
class ObservedRun:
    """The learning curve of a run, and how the run has ended.

    commits: the number of its rounds, with those after the last evaluation.
    limits: the limits of its `stop` that `LIMITED` names.
    has_final_row: whether `eval.final` has scored its last model, which the curve doesn't show.
    """

    curve: pl.DataFrame
    verdict: str
    commits: int
    limits: Mapping[str, float | None]
    has_final_row: bool
    is_in_rounds: bool

    @property
    def word_for_missed(self) -> str:
        """The word that a table shows if this run has missed a target, such as "never"."""
        return ENDED_BY_RULE.get(self.verdict, "not yet" if self.verdict == UNFINISHED else "never")

    @property
    def is_stopped(self) -> bool:
        """Whether `stop.target` or `stop.rule` has ended the run before one of its limits did."""
        if self.verdict not in (CONVERGED, STOPPED_EARLY) or not self.curve.height:
            return False
        spent = self.curve.row(-1, named=True) | {"commits": self.commits}
        return all(spent[LIMITED[name]] < (limit or inf) for name, limit in self.limits.items())

    @property
    def unscored_rounds(self) -> int:
        """The number of rounds that the run has trained after its last evaluation."""
        if not self.curve.height or self.verdict not in ORDERLY or self.has_final_row:
            return 0
        return self.commits - int(self.curve["commits"][-1])

    def of_target(self, target: float, metric: str, sign: int, window: int) -> ObservedTarget:
        """Return when the run's metric first met `target` in `window` evaluations in a row."""
        if metric not in self.curve:
            return ObservedTarget({}, None, {}, {})
        curve = learning_curve.trained(self.curve)
        rounds = curve["commits"]
        row = learning_curve.first_at_score(curve, target, window, sign, metric)
        # A run that has failed or was cut short has a note of its own.
        end = row.get("commits", self.commits if self.verdict in ORDERLY else rounds.max() or 0)
        are_short = (sign * curve[metric] < sign * target).fill_null(True)
        earliest, was_short = window, True
        for at, is_short in zip(rounds, are_short, strict=True):
            # A streak that was too short may have been long enough with its unscored rounds.
            if at > end or (not row and not was_short and at > earliest):
                break
            earliest, was_short = at + window if is_short else earliest, is_short
        lacking = (sign * (target - curve[metric])).fill_nan(None)
        is_after_gap = rounds - rounds.shift(fill_value=0) > 1
        shortfall = min(lacking.filter(is_after_gap & (rounds <= end) & (lacking > 0)), default=inf)
        fall = max(lacking.drop_nulls().diff().fill_nan(None).drop_nulls(), default=0.0)
        if earliest > end:
            return ObservedTarget({}, None, {}, {}, shortfall, fall)
        around = _rows_around(curve, bisect(rounds.to_list(), earliest))
        return ObservedTarget(row, earliest, *around, shortfall, fall)

    def of_budget(self, limits: Mapping[str, float]) -> ObservedBudget:
        """Return how far the run got before it exceeded any of these limits on its costs."""
        if not self.curve.height:
            return ObservedBudget({}, {}, 0.0, limits)
        within = (pl.col(column) <= limit * (1 + ROUNDING) for column, limit in limits.items())
        places = self.curve.select(pl.all_horizontal(within).arg_true()).to_series()
        row, after = _rows_around(self.curve, places[-1] + 1 if len(places) else 0)
        used = used_share(row, limits) if row else 0.0
        has_gap = after.get("commits", 0) > row.get("commits", 0) + 1 and used < 1 - ROUNDING
        return ObservedBudget(row, after if has_gap else {}, used, limits)

    def sustained_span(self) -> Span | None:
        """Return the bounds of the late rounds' mean score, had all of them been evaluated."""
        if not self.curve.height or (shown := learning_curve.sustained_score(self.curve)) is None:
            return None
        rounds, scores = self.curve.select("commits", "score").drop_nulls()
        late = np.arange(rounds[-1] - learning_curve.window(self.curve), rounds[-1]) + 1
        earlier = np.maximum(np.searchsorted(rounds, late, "right") - 1, 0)
        means = [fmean(scores.gather(at)) for at in (earlier, np.searchsorted(rounds, late))]
        return min(shown, *means), max(shown, *means)


def used_share(spent: Row, limits: Mapping[str, float]) -> float:
    """Return the largest share of any of the limits that a run had used at an evaluation."""
    return float(max(spent[column] / limit for column, limit in limits.items()))


def words_for_missed(words: Iterable[str]) -> str:
    """Join the reasons why several seeds have missed a target, as in `never or stalled`."""
    return " or ".join(sorted({*words}))


def mean_span(spans: Iterable[Span | None]) -> Span | None:
    """Return the bounds of a mean, given those of each seed; None if a seed has none."""
    every = [*spans]
    known = [span for span in every if span is not None]
    if not known or len(known) < len(every):
        return None
    return fmean(least for least, _ in known), fmean(most for _, most in known)


def could_overtake(span: Span | None, leader: Span | None, sign: int) -> bool:
    """Whether a value's bounds allow it to beat the best one. sign: -1 if less is better."""
    if span is None or leader is None:
        return False
    best, worst = max(sign * end for end in span), min(sign * end for end in leader)
    return best - worst > ROUNDING * abs(best)


def _rows_around(curve: pl.DataFrame, count: int) -> tuple[Row, Row]:
    """Return the last of the first `count` evaluations, and the next one."""
    before = curve.row(count - 1, named=True) if count else {}
    return before, curve.row(count, named=True) if count < curve.height else {}


# ---- These notes tell the readers of tables and figures what the runs' curves can't show.
#
# Each cause has one note, however many rows it concerns. None of them is a warning, since sparse
# evaluations and early stops are what the user has asked for.


GAPS = "unscored rounds "
"""The note on rounds without an evaluation begins with these words."""
OF_THE_ROUNDS, OF_A_BUDGET = 1 / 5, 1 / 10
"""Rounds without an evaluation get a note if they exceed these shares, or may change a ranking."""


def notes_for_caption(
    runs: Sequence[ObservedRun], reaching: Sequence[ObservedTarget] | None
) -> list[str]:
    """Return the notes on gaps and early stops for the caption of a figure.

    reaching: when each run reached the target, if the figure shows costs to a target.
    """
    if reaching is None:
        return [*note_on_last_model(runs), *note_on_stops(runs)]
    short = sum(run.is_stopped and not its.row for run, its in zip(runs, reaching, strict=True))
    stopped = f"{short} of {len(runs)} runs were stopped before they reached the target"
    return [*([stopped] if short else []), *note_on_gaps(gaps_to_target(reaching))]


def gaps_to_target(runs: Sequence[ObservedTarget]) -> Iterator[str]:
    """Yield phrases on how rounds without an evaluation may distort the costs to a target."""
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
    """Yield a phrase if rounds without an evaluation take a large share of a budget."""
    share = max((1 - run.used for run in runs if run.after), default=0)
    if share > OF_A_BUDGET + ROUNDING:
        yield f"take up to {100 * share:.0f} % of the budget"


def note_on_gaps(effects: Iterable[str]) -> Iterator[str]:
    """Join the phrases on rounds without an evaluation into one note, if there are any."""
    if listed := ", and ".join(dict.fromkeys(effects)):
        yield f"{GAPS}{listed}; a lower `eval.every` evaluates more often"


def note_on_stops(runs: Sequence[ObservedRun]) -> Iterator[str]:
    """Yield a note if a target or a stop rule has ended some runs before their limit."""
    if stopped := [run for run in runs if run.is_stopped]:
        rounds = sorted(run.commits for run in stopped)
        after = " to ".join(map(str, dict.fromkeys([rounds[0], rounds[-1]])))
        yield (
            f"{len(stopped)} of {len(runs)} runs were stopped before their limit, after {after}"
            f" {_step(stopped[0])}{'s' if rounds[-1] > 1 else ''},"
            " so their final values are of less training"
        )


def note_on_last_model(runs: Sequence[ObservedRun]) -> Iterator[str]:
    """Yield a note if some runs' last evaluation is of an earlier model than their final one."""
    if early := [run for run in runs if run.unscored_rounds]:
        first = early[0]
        yield (
            f"{len(early)} of {len(runs)} runs were last evaluated before their end, as at"
            f" {_step(first)} {first.commits - first.unscored_rounds} of {first.commits};"
            " repeating their command scores the end"
        )


def _step(run: ObservedRun) -> str:
    return "round" if run.is_in_rounds else "commit"
