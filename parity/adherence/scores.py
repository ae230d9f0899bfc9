"""The scores of a selection follow from what the clients have reported.

Only the chosen clients have their scores recorded. So it can't be seen whether another one had a
better score.
"""

from collections.abc import Iterator
from math import ceil, log, sqrt
from typing import Any

from parity.adherence.choices import RecordedChoice
from parity.adherence.findings import is_close, number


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
