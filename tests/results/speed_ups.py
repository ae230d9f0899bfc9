"""How often the interval of a speed-up holds the true factor, in made-up studies.

    python -m tests.results.speed_ups

Costs are lognormal. A seed has one part that both arms share, as its split of the data, and each
arm has a part of its own.
"""

from math import exp
from random import Random

from flame.analysis.paired_differences import ratio_of_means

SPREADS = [(0.3, 0.1, 0.1), (0.3, 0.3, 0.3), (0.0, 0.5, 0.1), (0.5, 0.6, 0.6), (1.0, 1.0, 1.0)]
"""The deviations of the logarithm: the shared part, that of the reference, and that of the arm."""


def coverage(spreads, seeds=3, studies=1000):
    rng, held = Random(0), 0
    shared, *own = spreads
    for _ in range(studies):
        factor, splits = rng.uniform(0.5, 4), [rng.gauss(0, shared) for _ in range(seeds)]
        reference, arm = (
            [mean * exp(split + rng.gauss(-(spread**2) / 2, spread)) for split in splits]
            for mean, spread in zip((factor, 1), own, strict=True)
        )
        found = ratio_of_means(reference, arm)
        held += found.low <= factor <= found.high
    return held / studies


if __name__ == "__main__":
    for spreads in SPREADS:
        print(spreads, {f"{seeds} seeds": coverage(spreads, seeds) for seeds in (2, 3, 5, 10)})
