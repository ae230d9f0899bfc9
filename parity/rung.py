"""Declares rungs. A rung is one comparison of a real run with its simulation.

    @rung("R1", "single_assignment", stage=3, tier=INV, needs="dispatch.id accepted.id")
    def single_assignment(pair: Pair, window: Window) -> Finding:
        '''A client has at most one assignment in flight. ...'''

The decorated function becomes a `Rung`. It returns a `Finding`, from which the engine makes the
verdict. Its docstring is the rung's entry in `docs/reference/rungs.md`. Arguments of the decorator:

- needs: fields of the telemetry that the rung needs, as `kind.column` or `verdict.field`. The
  prefix `real:` or `sim:` limits a need to one run. If a field is missing, the rung is a SKIP that
  names it. `agg_round.clock` is the run's own clock: wall for a real run, virtual for a simulation.
- reads: further kinds of records that the rung reads. They may be empty.
- over: the part of the runs that the rung compares. If that part is empty, the rung is BLOCKED.
- unless: a function that is called first. If it returns a finding, that is the result of the rung.
  Most of them return a skip when the condition has nothing to compare.
- upstream: codes of rungs, such as `S2`. If one fails too, this failure is reported as its result.
- shown: print the reason in the short report even if the rung passes.
- fidelity: the rung's tier in pairs of the fidelity tier, if it differs.
- alone: the rung checks each run by itself, so the replicate floor can't excuse a failure.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal

from parity.plot_data import Exhibit, SampleExhibit

if TYPE_CHECKING:
    from parity.run_pair import Pair, Window

Tier = Literal["INV", "EXACT", "DIST", "DIAG"]
Domain = Literal["LOGICAL", "PHYSICAL"]
Span = Literal["run", "cycles", "bins"]
VerdictName = Literal["PASS", "FAIL", "SKIP", "BLOCKED", "DIAG", "ERROR"]
Role = Literal["ROOT-CAUSE", "DOWNSTREAM"]

INV: Literal["INV"] = "INV"
EXACT: Literal["EXACT"] = "EXACT"
DIST: Literal["DIST"] = "DIST"
DIAG: Literal["DIAG"] = "DIAG"
LOGICAL: Literal["LOGICAL"] = "LOGICAL"
PHYSICAL: Literal["PHYSICAL"] = "PHYSICAL"

STAGES = {
    0: "foundations", 1: "clock", 2: "availability", 3: "selection", 4: "training",
    5: "delivery", 6: "sequence", 7: "learning", 8: "outcome", 9: "budget",
}  # fmt: skip
"""Stages of a run, in causal order."""


@dataclass(frozen=True, slots=True)
class Measure:
    """A two-sample statistic and its tolerance (fidelity tier).

    effect, tol: the difference between the runs, and how much is allowed.
    n: size of the smaller sample.
    critical: largest effect that chance explains at level ALPHA.
    p: probability of an effect at least as large between equal distributions.
    attainable: smallest p that the sample can give.
    needs: sample size at which a difference of `tol` would be noticed.
    samples: the data, for drawing.
    """

    name: str
    effect: float
    tol: float
    n: int
    critical: float
    p: float
    attainable: float
    needs: int
    samples: SampleExhibit | None = field(default=None, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of a check.

    ok: whether the runs agree; None for a skip, or a number that isn't judged.
    effect, tol, n: difference, tolerance and sample size.
    reason: one line.
    detail: more lines, shown under a failure.
    measures: statistics that the engine judges together with those of other rungs.
    skip: the data don't suffice to judge.
    applies: False for a skip because the condition has nothing to compare.
    facts: numbers for the summary.
    exhibit: the compared data, for drawing.
    may_be_slow: False for a failure of a PHYSICAL rung that no slow machine explains.
    """

    ok: bool | None
    reason: str = ""
    effect: float | None = None
    tol: float | None = None
    n: int | None = None
    detail: tuple[str, ...] = ()
    measures: tuple[Measure, ...] = ()
    skip: bool = False
    applies: bool = True
    facts: Mapping[str, float] = field(default_factory=dict, compare=False)
    exhibit: Exhibit | None = field(default=None, compare=False, repr=False)
    may_be_slow: bool = True


def passed(
    reason: str = "", *, effect: float | None = None, tol: float | None = None, n: int | None = None
) -> Finding:
    """Return a finding: the runs agree."""
    return Finding(True, reason, effect, tol, n)


def failed(
    reason: str,
    *,
    effect: float | None = None,
    tol: float | None = None,
    n: int | None = None,
    detail: Sequence[str] = (),
) -> Finding:
    """Return a finding: the runs differ. detail: further lines of the reason."""
    return Finding(False, reason, effect, tol, n, tuple(detail))


def skipped(reason: str, *, n: int | None = None) -> Finding:
    """Return a finding: the data don't suffice to judge."""
    return Finding(None, reason, n=n, skip=True)


def not_applicable(reason: str) -> Finding:
    """Return a finding: the condition has nothing that the rung could compare."""
    return Finding(None, reason, skip=True, applies=False)


def measured(*measures: Measure, reason: str = "") -> Finding:
    """Return a finding with statistics, which the engine will judge."""
    worst = headline(measures)
    return Finding(None, reason, worst.effect, worst.tol, worst.n, measures=measures)


def headline(measures: Sequence[Measure]) -> Measure:
    """Return the measure with the largest effect relative to its tolerance."""
    return max(measures, key=lambda measure: measure.effect / measure.tol)


Check = Callable[["Pair", "Window"], Finding]
Unless = Callable[["Pair"], Finding | None]


@dataclass(frozen=True, slots=True)
class Rung:
    """A declared rung. The head of this module explains the fields."""

    id: str
    name: str
    stage: int
    tier: Tier
    domain: Domain
    needs: tuple[str, ...]
    reads: tuple[str, ...]
    upstream: tuple[str, ...]
    over: Span
    fidelity: Tier
    check: Check = field(repr=False)
    doc: str = field(repr=False, default="")
    shown: bool = False
    alone: bool = False
    unless: Unless | None = None

    @property
    def paragraphs(self) -> list[str]:
        """Return the paragraphs of the documentation, each as one line."""
        return [" ".join(part.split()) for part in self.doc.split("\n\n") if part.strip()]

    def tier_in(self, run_tier: str) -> Tier:
        """Return the rung's tier in a pair of `run_tier` (exact or fidelity)."""
        return self.tier if run_tier == "exact" else self.fidelity


Words = str | Sequence[str]
"""Names, as a sequence or with spaces between them."""


def rung(
    id: str,
    name: str,
    *,
    stage: int,
    tier: Tier,
    domain: Domain = LOGICAL,
    needs: Words = (),
    reads: Words = (),
    upstream: Words = (),
    over: Span = "run",
    fidelity: Tier | None = None,
    shown: bool = False,
    alone: bool = False,
    unless: Unless | None = None,
) -> Callable[[Check], Rung]:
    """Declare the decorated check as a rung."""

    def declare(check: Check) -> Rung:
        lists, doc = (_split(needs), _split(reads), _split(upstream)), check.__doc__ or ""
        return Rung(
            id,
            name,
            stage,
            tier,
            domain,
            *lists,
            over,
            fidelity or tier,
            check,
            doc,
            shown,
            alone,
            unless,
        )

    return declare


def _split(names: Words) -> tuple[str, ...]:
    return tuple(names.split() if isinstance(names, str) else names)


def in_a_forecast(pair: "Pair") -> Finding | None:
    """An `unless` for rungs that hold a machine against the modelled delays."""
    return not_applicable("a free run has no modelled delays") if pair.is_forecast else None
