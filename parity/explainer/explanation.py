"""The explanation of a difference between two runs: where, why, and the command that shows it.

`parity.explainer.difference_search` makes stories. `lines()` is for people, `plain()` for JSON.
"""

from dataclasses import asdict, dataclass
from typing import Any, Literal

from flame.config.wording.terms import cycle_name
from parity.explainer.difference_text import Difference
from parity.measures.exact_comparison import show_both

Cause = Literal["RACE", "OVERRUN", "LOST", "FAULT", "LOGIC", "INPUTS", "UNKNOWN"]

MEANINGS: dict[Cause, str] = {
    "RACE": "two updates arrived closer together than the measured jitter",
    "OVERRUN": "a job computed for longer than its modelled duration D",
    "LOST": "an update was sent and never received",
    "FAULT": "a process or a connection failed, or a run was stopped from outside",
    "LOGIC": "the same inputs had different effects",
    "INPUTS": "the runs have other settings, code or data",
    "UNKNOWN": "the telemetry doesn't explain it",
}

Names = tuple[str, str]
"""Names of the two runs: (real, sim), or (first, second) when both are real or both simulated."""


@dataclass(frozen=True, slots=True)
class Member:
    """One contributor of a cycle, in commit order."""

    trainer: str
    id: int
    dispatched_ns: int
    stamp_ns: int


@dataclass(frozen=True, slots=True)
class Cohort:
    """The contributors of a cycle in one run. closed_ns: None if the run never closed the cycle."""

    members: tuple[Member, ...]
    closed_ns: int | None


@dataclass(frozen=True, slots=True)
class RowPosition:
    """One row of a released sequence.

    step: its journal step; None without a journal.
    text: the row, for people.
    """

    text: str
    step: int | None


@dataclass(frozen=True, slots=True)
class Story:
    """Where and why two runs differ.

    cycle, at: the first cycle that differs, and its (lap, bin, iteration).
    row: number of the first released row that differs; None if no row does.
    real, sim: that row in each run; None if the run has no more rows.
    side, node, step: the journal step to look at.
    evidence: lines of text.
    command: shows the state of `node` at this step.
    first: the first quantity that differs; None if chance or a fault has parted the runs.
    has_parted: False if the runs are equal, and only a replay differs.
    word: what to call a cycle (`Pair.word`).
    """

    cause: Cause
    cycle: int
    at: tuple[int, int, int] | None
    cohorts: tuple[Cohort, Cohort]
    row: int | None
    real: RowPosition | None
    sim: RowPosition | None
    evidence: tuple[str, ...]
    node: str
    step: int | None
    command: str
    names: Names = ("real", "sim")
    first: Difference | None = None
    has_parted: bool = True
    word: str = "cycle"

    def __str__(self) -> str:
        return "\n".join(self.lines())

    @property
    def headline(self) -> str:
        """The cause and its cycle."""
        place = cycle_name(self.word, self.cycle)
        if self.at is not None and self.word == "cycle":
            place += " (lap {}, bin {}, iteration {})".format(*self.at)
        return f"{MEANINGS[self.cause]} ({self.cause}), first at {place}"

    def lines(self) -> list[str]:
        """Return the cause, the evidence and the command as lines of text."""
        lines = [*(self.first.lines() if self.first else ()), *self._cohorts()]
        if self.row is not None:
            lines += [
                f"row {self.row}: {name} {_place(place)}"
                for name, place in zip(self.names, (self.real, self.sim), strict=True)
            ]
        # Other inputs are the cause itself, of which the rest only shows the effects.
        lines = [*self.evidence, *lines] if self.cause == "INPUTS" else [*lines, *self.evidence]
        return [self.headline, *lines, f"hint: {self.command}"]

    def plain(self) -> dict[str, Any]:
        """Return the story as plain values, for JSON."""
        return asdict(self)

    def _cohorts(self) -> list[str]:
        contributors = [
            [f"{each.trainer} {each.stamp_ns / 1e9:.3f}" for each in cohort.members]
            for cohort in self.cohorts
        ]
        both = zip(self.names, show_both(*contributors), self.cohorts, strict=True)
        return [f"{name} {members} {_describe_close(cohort)}" for name, members, cohort in both]


def _describe_close(cohort: Cohort) -> str:
    return "never closed" if cohort.closed_ns is None else f"closed {cohort.closed_ns / 1e9:.3f}"


def _place(place: RowPosition | None) -> str:
    if place is None:
        return "has no more rows"
    return place.text if place.step is None else f"{place.text} (step {place.step})"
