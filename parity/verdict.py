"""The verdict on a pair. Command line, Python, pytest, JSON, JUnit and portal all show this one.

The first row that applies is the verdict:

    ERROR        a check raised an error, or there is nothing to compare
    INCOMPLETE   a run crashed or was cut short, so only a part could be compared
    OUTDATED     only the replay failed, of runs whose code has changed since
    DIFFERENT    a check failed, or the runs ended differently
    UNMODELLED   exact tier: only checks of wall time failed, for a cost that the model lacks
    UNTESTED     the runs agree, but a mechanism that was required didn't act
    TOO_SLOW     exact tier: only checks of wall time failed, and no such cost explains that
    ROUNDING     exact tier: hosts that round differently made the same decisions and close models
    EQUAL        exact tier: bit for bit
    AGREE        fidelity tier: within the tolerances, those of time included

Two runs that diverge in the same cycle agree. With `--max-bin`, it doesn't matter how the runs
ended if both got that far. Only an edit of code that a run's world uses outdates it.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from parity.derived.code_changes import edits_since
from parity.derived.endings import why_incomplete
from parity.derived.journal_replay import replayed_if_readable
from parity.explainer.explanation import Story
from parity.explainer.lag import Lag
from parity.mechanism_coverage import Exercised
from parity.replicate_floor import NONE, Floor
from parity.rounding_gaps import RoundingGap
from parity.run_pair import Pair, Window
from parity.rung import PHYSICAL, Finding, Role, Rung, Tier, VerdictName


@dataclass(slots=True)
class Result:
    """The verdict of one rung.

    by: codes of the upstream rungs that failed or raised an error, in causal order.
    warn: the failure doesn't change the exit code.
    floor: the largest effect among replicates, if there are any.
    rounded: it failed only because the hosts round differently.
    """

    rung: Rung
    tier: Tier
    verdict: VerdictName
    finding: Finding
    reason: str
    role: Role | None = None
    by: tuple[str, ...] = ()
    warn: bool = False
    floor: float | None = None
    rounded: bool = False


class PairVerdict(StrEnum):
    """What the comparison of two runs found."""

    ERROR = "ERROR"
    INCOMPLETE = "INCOMPLETE"
    DIFFERENT = "DIFFERENT"
    OUTDATED = "OUTDATED"
    UNMODELLED = "UNMODELLED"
    UNTESTED = "UNTESTED"
    TOO_SLOW = "TOO_SLOW"
    ROUNDING = "ROUNDING"
    EQUAL = "EQUAL"
    AGREE = "AGREE"

    @property
    def passed(self) -> bool:
        """Whether the runs agree."""
        return self in ("EQUAL", "ROUNDING", "AGREE", "TOO_SLOW")

    def exit_code(self, lenient: bool) -> int:
        """Return the exit code of a command. lenient: forgive a machine that was too slow."""
        if self is PairVerdict.ERROR:
            return 2
        return int(not self.passed or (self is PairVerdict.TOO_SLOW and not lenient))


@dataclass(slots=True)
class Report:
    """The results of one pair.

    notes: what a reader must know before trusting the report, such as a forced comparison.
    story: where and why the runs first differ; None when there is nothing to explain.
    gap: how far apart the results are, if they differ and come from different hosts.
    changed_code: says which code has changed since which run; None if none has.
    lag: where the time went, if checks of wall time failed because the real run was late.
    exercised: how often each mechanism acted. unmet: the required ones that didn't.
    """

    pair: Pair
    window: Window
    results: list[Result]
    notes: list[str]
    floor: Floor = NONE
    seconds: float = 0.0
    story: Story | None = None
    gap: RoundingGap | None = None
    lenient: bool = False
    changed_code: str | None = None
    lag: Lag | None = None
    exercised: Exercised = field(default_factory=dict)
    unmet: Sequence[str] = ()

    def count(self, verdict: VerdictName) -> int:
        """Return the number of rungs with this verdict."""
        return sum(result.verdict == verdict for result in self.results)

    def find(self, name: str) -> Result | None:
        """Return the result of the rung with this name or code; None if there is none."""
        return next((each for each in self.results if name in (each.rung.name, each.rung.id)), None)

    def of(self, name: str) -> Result:
        """Like `find`, but raises KeyError when there is none."""
        found = self.find(name)
        if found is None:
            raise KeyError(name)
        return found

    @property
    def caveats(self) -> list[str]:
        """What a reader must know before the verdict, changed code first."""
        return [*filter(None, [self.changed_code]), *self.notes]

    @property
    def verdict(self) -> PairVerdict:
        """The verdict on the pair."""
        if any(result.verdict == "ERROR" for result in self.results) or self.window.cycles == 0:
            return PairVerdict.ERROR
        if why_incomplete(self.pair, self.window):
            return PairVerdict.INCOMPLETE
        if failed := differences(self):
            return _kind_of_failure(failed, self.pair)
        if self.unmet:
            return PairVerdict.UNTESTED
        if any(is_slowness(result, self.pair) for result in self.results):
            return PairVerdict.TOO_SLOW
        if any(result.rounded for result in self.results):
            return PairVerdict.ROUNDING
        return PairVerdict.EQUAL if self.pair.exact else PairVerdict.AGREE

    @property
    def exit_code(self) -> int:
        """0: the runs agree. 1: they don't, something required didn't act, or the machine was too
        slow and that isn't forgiven. 2: a rung raised an error, or nothing was compared.
        """
        return self.verdict.exit_code(self.lenient)


def _kind_of_failure(failed: list[Result], pair: Pair) -> PairVerdict:
    names = {result.rung.name for result in failed if not is_slowness(result, pair)}
    if not names:
        return PairVerdict.UNMODELLED
    if names == {"replay_identity"} and all(
        run.derived(edits_since)
        for run in pair.runs
        if any(node.difference for node in replayed_if_readable(run))
    ):
        return PairVerdict.OUTDATED
    return PairVerdict.DIFFERENT


def differences(report: Report) -> list[Result]:
    """Return the checks that broke, and those that failed for more than slowness or rounding."""
    may_be_slow = report.lag is None or report.lag.unmodelled is None
    return [
        result
        for result in report.results
        if result.verdict in ("FAIL", "ERROR")
        and not (result.rounded or (may_be_slow and is_slowness(result, report.pair)))
    ]


def is_slowness(result: Result, pair: Pair) -> bool:
    """Whether a check has failed only because a run didn't keep up with the model.

    That excuses nothing in the fidelity tier, where time decides the order of updates.
    """
    is_timing = result.rung.domain == PHYSICAL and result.finding.may_be_slow
    return pair.exact and result.verdict == "FAIL" and is_timing
