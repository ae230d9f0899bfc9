"""Computes results of a run again, to find code that isn't a function of its arguments.

A replay feeds recorded results to the state machines, so it can't see that a user's code would give
others now. Computing all of them again would take as long as the run. So the first few results of
each kind are computed, and then ever fewer.
"""

from collections import Counter
from dataclasses import dataclass, replace

from flame.core.computations import Evaluated, Request, Result
from flame.core.effects import Compute
from flame.core.events import ComputeDone
from flame.core.metric_direction import MACRO
from flame.runtime.compute.result_comparison import PURE, first_difference, function_of
from flame.runtime.replay.journal_steps import Stepped
from flame.runtime.replay.recorded_results import NotReproduced, RecordedResults
from flame.runtime.replay_device import kind_of_device
from flame.tasks.device import MPS_VARIES

FIRST = 4
"""So many results of each kind are computed again, and then numbers 8, 16, 32, ..."""


@dataclass
class Purity:
    """What was found.

    computed, recorded: how many results were computed again, and how many the run has.
    difference: names the first one that differs; None if none does.
    skipped: why nothing more could be computed; None if all could.
    rounded: how many were steady but not the run's, which `other_rounding` may explain.
    """

    computed: int = 0
    recorded: int = 0
    difference: str | None = None
    skipped: str | None = None
    rounded: int = 0
    other_rounding: str | None = None


def _as_recorded(result: Result, recorded: Result) -> Result:
    """Leave out metrics that the run's release didn't record."""
    if not (isinstance(result, Evaluated) and isinstance(recorded, Evaluated)):
        return result
    known = {name: value for name, value in result.metrics.items() if name in recorded.metrics}
    if result.metrics.keys() - {*known, *MACRO}:  # up to 0.8, only the server's were validated
        known |= {name: recorded.metrics[name] for name in known if name.startswith("validation_")}
    return replace(result, metrics=known)


class PurityCheck:
    """Follows the steps of a replay."""

    def __init__(self, results: RecordedResults, found: Purity) -> None:
        self._results = results
        self._open: dict[tuple[str, int], Request] = {}
        self._seen = Counter[str]()
        self.found = found
        if kind_of_device(results.run) == "mps":
            found.skipped = MPS_VARIES

    def follow(self, step: Stepped) -> None:
        event = step.event
        if isinstance(event, ComputeDone) and (step.node, event.job) in self._open:
            self._sample(step, self._open.pop((step.node, event.job)), event.result)
        for effect in step.effects or ():
            if isinstance(effect, Compute):
                self._open[step.node, effect.job] = effect.request

    def _sample(self, step: Stepped, request: Request, recorded: Result) -> None:
        found = self.found
        found.recorded += 1
        self._seen[request.kind] += 1
        number = self._seen[request.kind]
        is_sampled = number <= FIRST or number.bit_count() == 1
        if not is_sampled or found.difference or found.skipped:
            return
        try:
            again = self._results.compute(request)
            part = first_difference(recorded, _as_recorded(again, recorded))
            unsteady = part and first_difference(again, self._results.compute(request))
        except NotReproduced as error:
            found.skipped = str(error)
            return
        found.computed += 1
        who = function_of(request, self._results.condition.method)
        where = f"computed again for step {step.seq} of {step.node}"
        if unsteady:
            found.difference = (
                f"{who} isn't a function of its arguments: {where}, {unsteady} differs; {PURE}"
            )
        elif part and self._results.other_rounding:
            found.rounded += 1
            found.other_rounding = self._results.other_rounding
        elif part:
            found.difference = (
                f"an input of {who} has changed: {where}, {part} differs from the run's, but two"
                " new results agree; look for a file, a package, an environment variable or a"
                " global variable that it reads"
            )
