"""The scores of a selection follow from what the clients have reported.

Only the chosen clients have their scores recorded. So it can't be seen whether another one had a
better score.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from math import ceil, log, sqrt
from typing import Any

from parity.adherence.recorded_selections import RecordedChoice, Reported
from parity.adherence.tolerances import is_close, number


def by_scores(rule: Any, choice: RecordedChoice) -> Iterator[str]:
    """Check that the scored clients are the chosen ones."""
    scored = sorted(score["trainer"] for score in choice.scores or ())
    if scored != sorted(choice.chosen):
        yield f"picked [{' '.join(scored)}], but the run chose [{' '.join(choice.chosen)}]"


def by_reported_loss(rule: Any, choice: RecordedChoice) -> Iterator[str]:
    """`rpow` scores a client by its last loss. A new one's infinite score is stored as null."""
    yield from by_scores(rule, choice)
    for score in (choice.scores or ()) if rule.variant == "rpow" else ():
        last = choice.accepted.get(score["trainer"])
        loss = None if last is None else last.loss
        if not is_close(score["score"], loss):
            yield (
                f"scored `{score['trainer']}` with {number(score['score'])}, but its last loss is"
                f" {number(loss)}"
            )


def by_oort(rule: Any, choice: RecordedChoice) -> Iterator[str]:
    yield from by_scores(rule, choice)
    for score in choice.scores or ():
        yield from _oort_score_faults(score, choice)
    if choice.scores and rule.blacklist is None and (pool := choice.pool()) is not None:
        yield from _exploration_faults(rule, choice, pool)
        yield from _utility_faults(rule, choice, pool)


def _last_cycle(node: str, choice: RecordedChoice) -> int | None:
    news = (choice.accepted.get(node), choice.missed.get(node))
    return max((each.cycle for each in news if each is not None), default=None)


def _oort_score_faults(score: dict[str, Any], choice: RecordedChoice) -> Iterator[str]:
    node, last = score["trainer"], _last_cycle(score["trainer"], choice)
    if (score["how"] == "explore") != (last is None):
        state = "is unexplored" if last is None else f"was explored in cycle {last}"
        yield f"chose `{node}` to {score['how']}, but it {state}"
    elif last is not None and score["utility"] is not None:
        uncertainty = sqrt(0.1 * log(choice.cycle + 1) / (last + 1))
        wanted = (score["utility"] + uncertainty) * score["penalty"]
        if not is_close(score["score"], wanted):
            yield f"scored `{node}` with {number(score['score'])}, not with {number(wanted)}"


def _exploration_faults(rule: Any, choice: RecordedChoice, pool: list[str]) -> Iterator[str]:
    """Hold the number of exploited clients against epsilon, unless too few were eligible."""
    size = len(choice.chosen)
    if size == len(pool):
        return
    explored = sum(_last_cycle(node, choice) is not None for node in pool)
    epsilon = max(rule.epsilon * rule.epsilon_decay ** (choice.cycle + 1), rule.epsilon_min)
    exact = size * (1.0 - epsilon)
    least = min(int(exact), explored)
    most = ceil(exact) if rule.rounding == "fair" else int(exact)
    if rule.rounding == "up":
        least = most = min(size - int(size * epsilon), explored)
    if rule.rounding == "explore_first":
        least = most = min(
            size - min(int(size * epsilon) + 1, len(pool) - explored, size), explored
        )
    exploited = sum(score["how"] == "exploit" for score in choice.scores or ())
    # Epsilon is 0 once all are explored, which the pool shows only for the eligible ones.
    if exploited < least or (exploited > most and explored < len(pool)):
        yield f"exploited {exploited} of {size} clients, although its epsilon is {epsilon:.3g}"


def _utility_faults(rule: Any, choice: RecordedChoice, pool: list[str]) -> Iterator[str]:
    """Normalise the reported utilities again. That of a dropped straggler isn't recorded."""
    if any(node in choice.missed for node in pool):
        return
    reported = {n: choice.accepted[n].utility or 0.0 for n in pool if n in choice.accepted}
    positive = sorted(value for value in reported.values() if value > 0) or [0.0]
    least = 0.999 * positive[0]
    clip = positive[min(int(len(positive) * rule.clip), len(positive) - 1)]
    for score in choice.scores or ():
        if (node := score["trainer"]) in reported:
            wanted = (min(reported[node], clip) - least) / max(positive[-1] - least, 1e-4)
            if not is_close(score["utility"], wanted):
                yield (
                    f"gave `{node}` the utility {number(score['utility'])}, but its last report"
                    f" gives {number(wanted)}"
                )


# ---- Oort's pacer moves when the utilities of the exploited clients say so.


class RepeatedPacer:
    """Repeats the pacer of a selector `rule`, given the recorded selections in their order."""

    def __init__(self, rule: Any) -> None:
        self._rule, self._percentile, self._turn = rule, rule.percentile, 0
        self._awaited: dict[str, Reported | None] = {}
        self._gains = defaultdict[int, list[float]](list)

    def fault(self, choice: RecordedChoice) -> str | None:
        """Go on to a selection, and say what is wrong with its percentile; None if nothing is."""
        step, unit = self._rule.pacer_step, self._rule.pacer_counts
        self._collect(choice.accepted)
        now = choice.version if unit == "commits" else choice.cycle + 1
        for turn in range(max(self._turn + 1, 2 * step), now + 1):
            if turn % step == 0:
                self._move(self._window(turn - step), self._window(turn))
        self._turn = now
        for score in choice.scores or ():
            self._awaited.pop(score["trainer"], None)
            if score["how"] == "exploit":
                self._awaited[score["trainer"]] = choice.accepted.get(score["trainer"])
        wanted, self._percentile = self._percentile, choice.percentile
        if choice.percentile == wanted:
            return None
        return (
            f"is at percentile {choice.percentile:g}, but `pacer_counts: {unit}` gives {wanted:g}"
        )

    def _collect(self, accepted: Mapping[str, Reported]) -> None:
        for node, before in [*self._awaited.items()]:
            if (update := accepted.get(node)) is not None and update is not before:
                turn = self._turn if self._rule.pacer_counts == "commits" else update.cycle + 1
                self._gains[turn].append(update.utility or 0.0)
                del self._awaited[node]

    def _window(self, end: int) -> float:
        turns = (self._gains[turn] for turn in range(end - self._rule.pacer_step, end))
        return sum(sum(gains) / (len(gains) + 1e-4) for gains in turns)

    def _move(self, before: float, after: float) -> None:
        delta = self._rule.pacer_delta
        if abs(after - before) <= 0.1 * before:
            self._percentile = min(100.0, self._percentile + delta)
        elif abs(after - before) >= 5 * before:
            self._percentile = max(delta, self._percentile - delta)
