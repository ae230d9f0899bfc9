"""Power of choice: of some random candidates, those with the largest loss (Cho et al., AISTATS
2022).

`candidates` clients are drawn without replacement, in proportion to their number of samples. From
these the ones with the largest loss are selected:

    pow    loss on all their samples at the current model; asking for it takes time
    cpow   the same on 64 samples, drawn anew each time
    rpow   loss reported with their last accepted update; infinite before the first

Asking takes as long as the slowest candidate needs for those samples, plus both legs of the
network. Nobody gets a job meanwhile. The downloads and passes of all candidates count as
costs of the run, and those who are selected don't download the model again.

With as many candidates as wanted clients this is sampling by number of samples. With all clients
as candidates, those with the largest loss are selected.
"""

from math import inf
from typing import Literal

from pydantic import PositiveInt

from flame.policies.policy import Policy
from flame.policies.select.loss_queries import Asks, Question
from flame.policies.select.sampling import best, draw_by_samples
from flame.policies.select.view import SelectView
from flame.telemetry.records import Score

ROWS = 64
"""Number of samples that `cpow` evaluates."""
Scores = tuple[Score, ...]


class PowerOfChoice(Policy, Asks):
    """candidates: d, at least the number of wanted clients; None for twice that number.
    variant: the loss that ranks a candidate: on all its samples (`pow`), on 64 (`cpow`), or as last
        reported (`rpow`).
    """

    type: Literal["power_of_choice"] = "power_of_choice"
    variant: Literal["pow", "cpow", "rpow"] = "pow"
    candidates: PositiveInt | None = None

    @property
    def asks(self) -> bool:
        return self.variant != "rpow"

    def question(self, view: SelectView, want: int) -> Question:
        return Question(self._draw(view, want), ROWS if self.variant == "cpow" else None)

    def choose(self, view: SelectView, want: int, state: Scores | None) -> tuple[list[str], Scores]:
        if self.asks:
            still_free = sorted(filter(view.free.__contains__, view.answers), key=view.free.index)
            losses = {node: view.answers[node].loss for node in still_free}
        else:
            drawn = {node: view.nodes[node] for node in self._draw(view, want)}
            losses = {node: each.loss if each.count else inf for node, each in drawn.items()}
        chosen = best(losses, want, view)
        return [score.trainer for score in chosen], chosen

    def scores(self, state: Scores) -> list[Score]:
        return list(state)

    def _draw(self, view: SelectView, want: int) -> list[str]:
        size = max(self.candidates or 2 * want, want)
        return draw_by_samples(view, size, "select", view.ordinal, "candidates")
