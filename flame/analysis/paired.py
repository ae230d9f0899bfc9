"""Differences between an arm and a reference arm, seed by seed.

Runs with one seed have the same split of the data, first model and devices. So their difference
varies less than either arm, and a few seeds tell more than two standard deviations would.

Of several references, an arm takes the one with its data and devices, then with its other settings.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from math import exp, fsum, log, sqrt
from statistics import fmean, stdev

from flame.analysis.seeds import OverSeeds
from flame.analysis.settings import COMMON, OF_AN_ALGORITHM, describe
from flame.analysis.tuning import Seeds
from flame.config.checks.differences import is_below
from flame.errors import ConfigError

LEVEL = 0.95
BySeed = Mapping[int, float | None]


@dataclass(frozen=True, slots=True)
class Difference:
    """The mean difference over the seeds that two arms share, and its confidence interval.

    There is no mean if one of these seeds has no value, and no interval for a single seed.
    """

    pairs: int
    mean: float | None = None
    low: float | None = None
    high: float | None = None


def paired_difference(values: BySeed, reference: BySeed) -> Difference:
    """Return `values` minus `reference`, with the interval of Student's t."""
    pairs = [(values[seed], reference[seed]) for seed in values if seed in reference]
    gaps = [own - other for own, other in pairs if own is not None and other is not None]
    if not gaps or len(gaps) < len(pairs):
        return Difference(len(pairs))
    mean, count = fmean(gaps), len(gaps)
    if count == 1:
        return Difference(count, mean)
    margin = _margin(stdev(gaps), count)
    return Difference(count, mean, mean - margin, mean + margin)


def _margin(deviation: float, count: int) -> float:
    """Return half the width of the interval for a mean of `count` values."""
    from scipy.special import stdtrit  # half a second of imports, which most tables don't need

    return float(stdtrit(count - 1, (1 + LEVEL) / 2)) * deviation / sqrt(count)


@dataclass(frozen=True, slots=True)
class SpeedUp:
    """How many times an arm's cost to a target its reference has needed, over their shared seeds.

    is_bound: the reference missed the target with some seed, so the true factor is larger.
    low, high: its confidence interval. A bound has none, and neither has a single seed.
    """

    factor: float | None = None
    is_bound: bool = False
    low: float | None = None
    high: float | None = None

    def text(self, absent: str) -> str:
        """Return `3.21× (2.80, 3.68)`, or `> 3.21×`."""
        if self.factor is None:
            return absent
        interval = "" if self.low is None else f" ({self.low:.2f}, {self.high:.2f})"
        return f"{'> ' * self.is_bound}{self.factor:.2f}×{interval}"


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
    theirs = {run.settings["seed"]: run for run in reference}
    pairs = [(run, theirs[seed]) for run in arm if (seed := run.settings["seed"]) in theirs]
    own = OverSeeds(run.cost_to(target, cost, metric, window) for run, _ in pairs)
    reached = {other: other.cost_to(target, cost, metric, window) for _, other in pairs}
    spent = OverSeeds(run.final(cost) if at is None else at for run, at in reached.items())
    if not own.mean or spent.mean is None:
        return SpeedUp()
    if None in reached.values():
        return SpeedUp(spent.mean / own.mean, is_bound=True)
    return ratio_of_means(spent.known, own.known)


def reference_of(
    arm: Seeds, candidates: Sequence[Seeds], differing: Sequence[str], named: Collection[str]
) -> Seeds:
    """Return the candidate that an arm is compared with: of several, the one with its data and
    devices, and then with its other settings. Raises ConfigError if that leaves not exactly one.

    differing: the settings that tell arms apart.
    named: those by which the user has chosen the candidates.
    """
    own, free = arm[0].settings, [name for name in differing if name not in named]
    # Of an arm that is parted by `accounting`, the part with the same rule counts.
    same_last = sorted(candidates, key=lambda each: each[0].shown_rule == arm[0].shown_rule)
    rules = {(run.run_set, run.arm): run.shown_rule for run, *_ in same_last}
    candidates = [
        each for each in candidates if each[0].shown_rule == rules[each[0].run_set, each[0].arm]
    ]
    shared = [name for name in free if is_below(name, COMMON)]
    of_the_data = [name for name in shared if not is_below(name, OF_AN_ALGORITHM)]
    for names in ([], shared, free, of_the_data):
        left = [each for each in candidates if not apart(arm, each, names)]
        if len(left) == 1:
            return left[0]
    choices = "; ".join(describe(each[0].settings, free) for each in candidates)
    raise ConfigError(
        f"`{describe(own, ['baseline', *free])}` has no single reference among: {choices}",
        "name more settings of the reference, or keep one with `where` or `best`",
    )


def apart(arm: Seeds, other: Seeds, names: Sequence[str]) -> list[str]:
    """Return those of these settings in which two arms differ."""
    return [name for name in names if arm[0].settings.get(name) != other[0].settings.get(name)]
