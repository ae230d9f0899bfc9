"""The oracle: selects by the current utility of every client.

Other selectors use the utility that a client last reported. Here every free client is asked
before each selection, which takes no modelled time. So this is an upper bound for selection by
utility, not a usable method.
"""

from typing import Literal

from flame.policies.policy import Policy
from flame.policies.select.loss_queries import Asks, Question
from flame.policies.select.sampling import best
from flame.policies.select.view import SelectView
from flame.telemetry.records import Score

Scores = tuple[Score, ...]


class Oracle(Policy, Asks):
    """Select the clients with the highest true utility."""

    type: Literal["oracle"] = "oracle"

    def question(self, view: SelectView, want: int) -> Question:
        return Question(list(view.free), timed=False)

    def choose(self, view: SelectView, want: int, state: Scores | None) -> tuple[list[str], Scores]:
        answers = view.answers
        chosen = best(
            {node: answers[node].utility for node in view.free if node in answers}, want, view
        )
        return [score.trainer for score in chosen], chosen

    def scores(self, state: Scores) -> list[Score]:
        return list(state)
