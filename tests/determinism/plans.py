"""Random plans of faults, and the search for the smallest plan that still fails."""

from collections.abc import Callable, Iterator, Sequence
from random import Random

from flame.config.fleet.faults import Faults, Outage


def random_plan(seed: int, nodes: Sequence[str], seconds: float = 10.0) -> Faults:
    """Return the plan with this number, for a run of about so many seconds."""
    rng = Random(f"plan {seed}")

    def outages() -> Iterator[Outage]:
        for _ in range(rng.randint(0, 3)):
            who = rng.choice([rng.choice(nodes), "w0", "w1", "broker", "aggregator"])
            at_s, for_s = rng.randint(0, 20) * seconds / 20, rng.randint(1, 4) * seconds / 20
            yield Outage(who=who, at_s=at_s, for_s=for_s)

    return Faults(
        lost=rng.choice([0.0, 0.05, 0.2]),
        doubled=rng.choice([0.0, 0.1, 0.5]),
        late=rng.choice([0.0, 0.1, 0.5]),
        late_s=seconds / 10,
        retry_s=seconds / 20,
        partitions=tuple(outages()),
        crashes=tuple(outages()),
        seed=seed,
    )


def shrink(plan: Faults, fails: Callable[[Faults], object]) -> Faults:
    """Return a part of a failing plan from which no fault can be removed without making it pass."""
    while (smaller := next(filter(fails, _without_one(plan)), None)) is not None:
        plan = smaller
    return plan


def _without_one(plan: Faults) -> Iterator[Faults]:
    for name in ("lost", "doubled", "late"):
        if getattr(plan, name):
            yield plan.model_copy(update={name: 0.0})
    for name in ("partitions", "crashes"):
        outages = getattr(plan, name)
        for place in range(len(outages)):
            yield plan.model_copy(update={name: outages[:place] + outages[place + 1 :]})
