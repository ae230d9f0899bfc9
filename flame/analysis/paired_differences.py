"""Differences between an arm and a reference arm, seed by seed.

Runs with one seed have the same split of the data, first model and devices. So their difference
varies less than either arm, and a few seeds tell more than two standard deviations would.

An interval also holds each value that the rounds between evaluations allow. Otherwise seeds that
are rounded to the same evaluation would seem to agree, and give a narrow interval that is wrong.

Of several references, an arm takes the one with its data and devices, then with its other settings.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import permutations
from math import exp, floor, fsum, inf, log, log10, sqrt
from statistics import fmean, stdev

from flame.analysis.run_reader import OpenedRun
from flame.analysis.run_settings import COMMON, OF_AN_ALGORITHM, describe
from flame.analysis.statistics import OverSeeds
from flame.analysis.targets_and_budgets import Span, mean_span
from flame.analysis.tuning.best_settings import Seeds
from flame.config.checks.differences import is_below
from flame.config.errors import POLICIES
from flame.errors import ConfigError

LEVEL = 0.95
BySeed = Mapping[int, float | None]


@dataclass(frozen=True, slots=True)
class PairedDifference:
    """The mean difference over the seeds that two arms share, and its confidence interval.

    There is no mean if one of these seeds has no value, and no interval for a single seed.
    """

    pairs: int
    mean: float | None = None
    low: float | None = None
    high: float | None = None


def paired_difference(values: BySeed, reference: BySeed) -> PairedDifference:
    """Return `values` minus `reference`, with the interval of Student's t."""
    pairs = [(values[seed], reference[seed]) for seed in values if seed in reference]
    gaps = [own - other for own, other in pairs if own is not None and other is not None]
    if not gaps or len(gaps) < len(pairs):
        return PairedDifference(len(pairs))
    mean, count = fmean(gaps), len(gaps)
    if count == 1:
        return PairedDifference(count, mean)
    margin = _margin(stdev(gaps), count)
    return PairedDifference(count, mean, mean - margin, mean + margin)


def widened(
    found: PairedDifference,
    arm: Seeds,
    reference: Seeds,
    span_of: Callable[[OpenedRun], Span | None],
) -> PairedDifference:
    """Return a difference whose interval also holds all that the spans of its runs allow."""
    if found.low is None or found.high is None:
        return found
    own, theirs = (mean_span(map(span_of, runs)) for runs in _paired(arm, reference))
    if own is None or theirs is None or (own[0], theirs[0]) == (own[1], theirs[1]):
        return found
    least, most = own[0] - theirs[1], own[1] - theirs[0]
    return replace(found, low=min(found.low, least), high=max(found.high, most))


def _paired(arm: Seeds, reference: Seeds) -> tuple[Seeds, Seeds]:
    """Return the runs of the seeds that both have, in the same order."""
    theirs = {run.settings["seed"]: run for run in reference}
    own = [run for run in arm if run.settings["seed"] in theirs]
    return own, [theirs[run.settings["seed"]] for run in own]


def _margin(deviation: float, count: int) -> float:
    """Return half the width of the interval for a mean of `count` values."""
    from scipy.special import stdtrit  # half a second of imports, which most tables don't need

    return float(stdtrit(count - 1, (1 + LEVEL) / 2)) * deviation / sqrt(count)


@dataclass(frozen=True)
class SpeedUp:
    """How many times an arm's cost to a target its reference has needed, over their shared seeds.

    is_bound: the reference missed the target with some seed, so these seeds have a larger factor.
    low, high: its confidence interval, which for a bound has no upper end. A single seed has none.
    """

    factor: float | None = None
    is_bound: bool = False
    low: float | None = None
    high: float | None = None

    def text(self, absent: str) -> str:
        """Return `3.21× (2.80, 3.68)`, `> 3.21× (1.40, inf)` or `0.0294× (0.0257, 0.0337)`."""
        if self.factor is None:
            return absent
        form = f".{2 - floor(log10(self.factor)) if 0 < self.factor < 0.1 else 2}f"
        interval = "" if self.low is None else f" ({self.low:{form}}, {self.high:{form}})"
        return f"{'> ' if self.is_bound else ''}{self.factor:{form}}×{interval}"


def has_estimate(cell: SpeedUp | PairedDifference | None) -> bool:
    """Whether a comparison has a number."""
    return (cell.factor if isinstance(cell, SpeedUp) else cell and cell.mean) is not None


def ratio_of_means(reference: Sequence[float], own: Sequence[float]) -> SpeedUp:
    """Return the speed-up for costs that are paired by their places.

    The interval is Student's for the ratio's logarithm. Costs are skewed, so the jackknife finds
    too little spread with few seeds, and the seeds' own ratios with many. The larger one counts.
    """
    factor, count = fmean(reference) / fmean(own), len(own)
    if count == 1 or min(*reference, *own) <= 0:
        return SpeedUp(factor)
    pairs, totals = [*zip(reference, own, strict=True)], (fsum(reference), fsum(own))
    of_seeds = [log(theirs / its) for theirs, its in pairs]
    without_each = [log((totals[0] - theirs) / (totals[1] - its)) for theirs, its in pairs]
    margin = _margin(max(stdev(of_seeds), (count - 1) * stdev(without_each)), count)
    return SpeedUp(factor, low=factor / exp(margin), high=factor * exp(margin))


def speed_up(
    arm: Seeds, reference: Seeds, target: float, cost: str, window: int = 1, metric: str = "score"
) -> SpeedUp:
    """Return the ratio of the mean costs. A reference that missed counts with all that it spent."""
    mine, others = _paired(arm, reference)
    own = OverSeeds(run.cost_to(target, cost, metric, window) for run in mine)
    reached = {run: run.cost_to(target, cost, metric, window) for run in others}
    spent = OverSeeds(run.final(cost) if at is None else at for run, at in reached.items())
    if not own.mean or spent.mean is None:
        return SpeedUp()
    found = replace(ratio_of_means(spent.known, own.known), is_bound=None in reached.values())
    if found.low is None or found.high is None:
        return found

    def least(runs: Seeds, shown: Sequence[float]) -> float:
        spans = (run.reaching(target, metric, window).span(cost) for run in runs)
        return fmean(span[0] if span else at for span, at in zip(spans, shown, strict=True))

    least_own, least_spent = least(mine, own.known), least(others, spent.known)
    most = inf if found.is_bound or not least_own else spent.mean / least_own
    return replace(found, low=min(found.low, least_spent / own.mean), high=max(found.high, most))


def notes_on_signs(shown: Sequence[PairedDifference | SpeedUp], reference: str) -> Iterator[str]:
    """Explain the signs of these cells, and no others. reference: how the user has named it."""
    differences = [
        each for each in shown if isinstance(each, PairedDifference) and each.mean is not None
    ]
    factors = [each for each in shown if isinstance(each, SpeedUp) and each.factor is not None]

    def interval(cells: Sequence[PairedDifference | SpeedUp]) -> str:
        has_any = any(each.low is not None for each in cells)
        return f" ({100 * LEVEL:g} % confidence interval)" if has_any else ""

    if differences:
        yield f"+, -: mean paired difference from `{reference}`{interval(differences)}"
    if factors:
        has_bound = any(each.is_bound for each in factors)
        bound = "; >: the reference missed the target" if has_bound else ""
        yield f"×: the mean cost of `{reference}` over the row's{interval(factors)}{bound}"


def reference_of(
    arm: Seeds, candidates: Sequence[Seeds], differing: Sequence[str], named: Collection[str]
) -> Seeds:
    """Return the candidate that an arm is compared with: of several, the one with its data and
    devices, then with its other settings, and then with its choices of policies. Raises ConfigError
    if that leaves not exactly one.

    differing: the settings that tell arms apart.
    named: those by which the user has chosen the candidates.
    """
    own, free = arm[0].settings, [name for name in differing if name not in named]
    shared = [name for name in free if is_below(name, COMMON)]
    of_the_data = [name for name in shared if not is_below(name, OF_AN_ALGORITHM)]
    # A variant under a name of its own, such as `fedavg_ckks`, has the policies of its baseline.
    policies = [name for name in own if is_below(name, POLICIES) and name not in named]
    choices = [name for name in policies if isinstance(own[name], str)]
    # `differing` lacks the data in which only run-sets differ, and policies mustn't overrule those.
    pairs = permutations(candidates, 2)
    unlike = {name for one, other in pairs for name in apart(one, other, [*one[0].settings])}
    data = [
        name for name in unlike if is_below(name, COMMON) and not is_below(name, OF_AN_ALGORITHM)
    ]
    for names in ([], shared, free, of_the_data, data + policies, data + choices):
        left = [each for each in candidates if not apart(arm, each, names)]
        if len(left) == 1:
            return left[0]
    others = "; ".join(describe(each[0].settings, free) for each in candidates)
    row = describe(own, [*dict.fromkeys(["baseline", *free])])
    raise ConfigError(
        f"`{row}` has no single reference among: {others}",
        "name more settings of the reference, or keep one with `where` or `best`",
    )


def apart(arm: Seeds, other: Seeds, names: Sequence[str]) -> list[str]:
    """Return those of these settings in which two arms differ."""
    return [name for name in names if arm[0].settings.get(name) != other[0].settings.get(name)]
