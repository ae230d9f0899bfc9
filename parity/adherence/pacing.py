"""Oort's pacer moves when the utilities of the exploited clients say so."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Any

from parity.adherence.choices import RecordedChoice, Reported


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
