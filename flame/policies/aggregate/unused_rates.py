"""Finds out whether an aggregation rule leaves the weights of the updates unused.

With weights other than 1, a rule gets a view that counts how often `rates` is read.
`dataclasses.replace` reads it too, but only to fill a copy. So a copy with the same rates takes
that read back, and goes on counting.
"""

from dataclasses import InitVar, dataclass
from typing import Any

from flame.policies.aggregate.view import AggregateView


class RateWatch:
    """What the aggregation of one run has done with its rates so far."""

    def __init__(self) -> None:
        self.had_weights = False
        self.rates: object = None
        """Those of the latest commit."""
        self.reads = 0

    @property
    def finding(self) -> bool | None:
        """Whether the rule has never asked for rates other than 1; None if it was given none."""
        return not self.reads if self.had_weights else None

    def add(self, finding: bool | None) -> None:
        """Take over the `finding` of an aggregation in another process."""
        self.had_weights = self.had_weights or finding is True
        self.reads += finding is False

    def watched(self, view: AggregateView) -> AggregateView:
        """Return the view to give to the rule."""
        if self.reads or all(rate == 1 for rate in view.rates):
            return view
        self.had_weights, self.rates = True, view.rates
        watched = WatchedView(
            view.vectors, view.rates, view.shares, view.expected, view.progress, view.seed
        )
        vars(watched)["_watch"] = self
        return watched


@dataclass(frozen=True)
class WatchedView(AggregateView):
    """A view that reports to a watch. That is no field, so `asdict` gives the usual ones."""

    _watch: InitVar[RateWatch | None] = None

    def __post_init__(self, _watch: RateWatch | None) -> None:
        if _watch is not None and self.rates is _watch.rates:
            _watch.reads -= 1
            vars(self)["_watch"] = _watch

    def __getattribute__(self, name: str) -> Any:
        if name == "rates" and (watch := vars(self).get("_watch")):
            watch.reads += 1
        return super().__getattribute__(name)
