"""FedDance: prefers clients that were present, have a high loss and still improve (2025, algorithm
1, section 6.1).

The K clients with the largest U are selected:

    U = V I A (1 + log10(R + 1) / (10 (1 + J)))

  V   1 - exp(-5 c / 50), where the client was present in c of the last 50 rounds
  I   mean training loss of its last answer
  A   mean gain in training accuracy per answer, over its last five; at least 1e-6
  R   the round, a cycle, counted from 0
  J   the round of its last accepted answer; 0 if there is none

A client without an accepted answer gets the mean I of the last cohort; one with fewer than two
accuracies gets its mean A, or the minimum if that is undefined. A selection looks at 50 stamps for
each free client that may win. It needs a classification task, and an extra forward pass in each
step.

The paper is "FedDance: Efficient Participant Selection for Federated Learning in Highly Dynamic
Environments". The original FluxTune has this selector too.
"""

from bisect import bisect_right, insort
from collections.abc import Callable, Collection
from math import exp, log10
from typing import ClassVar, Literal, NamedTuple

from flame.policies.policy import Policy
from flame.policies.select.sampling import best, winners_of_ties
from flame.policies.select.view import SelectView, TrainerHistory
from flame.telemetry.records import Score

ROUNDS = 50
MIN_GAIN = 1e-6
"""Minimum of A, so that a client that doesn't improve can still be selected."""


class FedDanceState(NamedTuple):
    """cycle: of the last selection. rounds: stamps of the first selection in each of the last 50
    rounds.
    scores: of the last selection.
    """

    cycle: int = -1
    rounds: tuple[int, ...] = ()
    scores: tuple[Score, ...] = ()


class FedDance(Policy):
    """Select by availability, loss and progress."""

    wants_accuracy: ClassVar[bool] = True
    type: Literal["feddance"] = "feddance"

    def choose(
        self, view: SelectView, want: int, state: FedDanceState | None
    ) -> tuple[list[str], FedDanceState]:
        cycle, rounds, _ = state or FedDanceState()
        if view.progress.cycle > cycle:
            rounds = (*rounds, view.stamp)[-ROUNDS:]
        table = view.table()
        reported = {node: view.nodes[node] for node in table.names[table.count > 0]}
        answered = {node: each for node, each in reported.items() if each.count}
        newest = max((each.last for each in answered.values()), default=0)
        cohort = [each for each in answered.values() if each.last == newest]
        loss = mean([each.loss for each in cohort], 1.0)
        gain = mean(
            [value for each in cohort if (value := accuracy_gain(each)) is not None], MIN_GAIN
        )

        def score(node: str) -> float:
            return score_if(node, sum(view.stays(node, at, at) for at in rounds))

        def score_if(node: str, present: int) -> float:
            each = view.nodes[node]
            own = accuracy_gain(each)
            return utility(
                present,
                each.loss if each.count else loss,
                gain if own is None else own,
                view.progress.cycle,
                each.last,
            )

        free = (node for node in answered if node in view.free)
        bounds = {node: max(0.0, score_if(node, len(rounds))) for node in free}
        scores = _scores_that_may_win(bounds, score, want)
        # The others differ only in their presence. When enough of them have the highest possible
        # score, none that would lose a tie against these can be selected.
        highest = max(utility(n, loss, gain, view.progress.cycle, 0) for n in (0, len(rounds)))
        unbeaten = 0
        for node in winners_of_ties(view):
            if unbeaten >= want:
                break
            if node not in answered:
                scores[node] = score(node)
                unbeaten += scores[node] >= highest
        chosen = best(scores, want, view)
        return [score.trainer for score in chosen], FedDanceState(
            view.progress.cycle, rounds, chosen
        )

    def scores(self, state: FedDanceState) -> list[Score]:
        return list(state.scores)


def _scores_that_may_win(
    bounds: dict[str, float], score: Callable[[str], float], want: int
) -> dict[str, float]:
    """Score clients until `want` of them beat the upper bounds of all the others."""
    scores, ascending = dict[str, float](), list[float]()
    for node in sorted(bounds, key=bounds.__getitem__, reverse=True):
        if len(ascending) - bisect_right(ascending, bounds[node]) >= want:
            break
        scores[node] = score(node)
        insort(ascending, scores[node])
    return scores


def utility(present: int, loss: float, gain: float, cycle: int, last: int) -> float:
    """Return U. present: rounds of the last 50; gain: A; last: J."""
    value = 1 - exp(-5 * present / ROUNDS)
    return value * loss * max(gain, MIN_GAIN) * (1 + log10(cycle + 1) / (10 * (1 + last)))


def accuracy_gain(node: TrainerHistory) -> float | None:
    """Return A; None with fewer than two accuracies."""
    steps = len(node.accuracies) - 1
    return (node.accuracies[-1] - node.accuracies[0]) / steps if steps > 0 else None


def mean(values: Collection[float], otherwise: float) -> float:
    """Return the mean of the values, or `otherwise` if there are none."""
    return sum(values) / len(values) if values else otherwise
