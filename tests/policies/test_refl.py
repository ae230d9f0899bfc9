"""REFL: selects clients that will leave soon, and weighs stale updates by age and distance."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf

import numpy as np
import pytest

from flame.config import Condition
from flame.core.availability_trace import Trace
from flame.core.progress import Progress
from flame.core.rng import derive
from flame.errors import ConfigError
from flame.policies.rate import RateView
from flame.policies.rate import Refl as ReflRate
from flame.policies.select import Refl, SelectView
from flame.policies.select.refl import ReflState, next_round

UNTIL = {"A": 150, "B": 400, "C": 120, "D": 60}
"""When each client leaves for good."""
SURE = Refl(accuracy=1.0)


def view(
    cycle: int = 1, stamp: int = 0, seed: int = 1, nodes: Sequence[str] = tuple(UNTIL)
) -> SelectView:
    def stays(node: str, start: int, end: int) -> bool:
        return UNTIL.get(node, inf) >= end

    return SelectView(nodes, Progress(cycle=cycle), seed, cycle, stamp=stamp, stays=stays)


def test_clients_that_leave_after_this_round_are_selected_first() -> None:
    """A and C, then B or D at random."""
    state = ReflState(1, 0, expected=100.0)
    seen = Counter(tuple(SURE.choose(view(seed=seed), 3, state)[0]) for seed in range(200))
    assert seen.keys() == {("A", "B", "C"), ("A", "C", "D")}
    assert 70 < seen["A", "B", "C"] < 130


def test_the_expected_duration_follows_the_last_rounds() -> None:
    first = next_round(ReflState(0, 50), 1, 150)
    assert first == ReflState(1, 150, 100.0)
    assert next_round(first, 1, 170) == first
    assert next_round(first, 2, 350) == ReflState(2, 350, 0.25 * 100 + 0.75 * 200)
    assert next_round(first, 3, 550).expected == 0.25 * 100 + 0.75 * 200


def test_a_client_rests_for_five_rounds() -> None:
    nodes, state = [f"t{number:02}" for number in range(20)], None
    cohorts = []
    for cycle in range(30):
        chosen, state = Refl().choose(view(cycle, 100 * cycle, nodes=nodes), 3, state)
        cohorts.append(chosen)
    assert all(len(cohort) == 3 for cohort in cohorts)
    for cycle in range(25):
        assert len({node for cohort in cohorts[cycle : cycle + 6] for node in cohort}) == 18


def test_if_too_few_are_left_the_longest_rested_are_selected() -> None:
    """A strict rule would starve a small population."""
    state = ReflState(4, 0, chosen={"A": 2, "B": 0, "C": 3, "D": 1})
    assert SURE.choose(view(cycle=4), 2, state)[0] == ["B", "D"]


@pytest.mark.slow
@pytest.mark.parametrize("accuracy", [0.0, 0.9, 1.0])
def test_forecasts_have_the_given_accuracy(accuracy: float) -> None:
    """Only A leaves after this round. If it is overlooked, it has the same chance as B."""
    policy, nodes = Refl(accuracy=accuracy), ["A", "B"]
    first = sum(
        policy.choose(view(seed=seed, nodes=nodes), 1, ReflState(1, 0, 100.0))[0] == ["A"]
        for seed in range(3000)
    )
    assert first / 3000 == pytest.approx(accuracy + (1 - accuracy) / 2, abs=0.015)


def test_those_who_stay_never_crowd_out_one_who_leaves() -> None:
    nodes, state = ["A", *(f"t{number}" for number in range(100))], ReflState(1, 0, 100.0)
    chosen = [Refl().choose(view(seed=seed, nodes=nodes), 1, state)[0] for seed in range(100)]
    assert 80 < chosen.count(["A"]) < 100


def test_a_trace_says_whether_a_device_stays() -> None:
    trace = Trace.of([(0, "AVL_TRAIN"), (60, "UN_AVL"), (80, "AVL_TRAIN")], period=100)
    for _ in range(200):
        start = derive(1, _) % 300
        end = start + derive(2, _) % 120
        expected = all(trace.available(at) for at in range(start, max(end, start + 1)))
        assert trace.stays(start, end) == expected


# ---- the rate


@dataclass
class Upload:
    delta: np.ndarray
    staleness: float
    rate: float = 1.0


def weights(*uploads: tuple[float, float]) -> list[float]:
    """Return the weights of updates (delta, staleness), relative to a fresh one."""
    rate = ReflRate()
    cohort = [Upload(np.array([delta]), staleness) for delta, staleness in uploads]
    for each in cohort:
        each.rate = rate.weigh(RateView(each.staleness, 0.0, each.delta)).value
    found = rate.weigh_cohort(cohort)
    assert sum(found) == pytest.approx(len(found), abs=1e-12)
    fresh = next((value for value, each in zip(found, cohort, strict=True) if not each.staleness))
    return [value / fresh for value in found]


@pytest.mark.parametrize(("staleness", "weight"), [(1, 0.54624), (3, 0.38374)])
def test_the_weight_of_a_stale_update_depends_on_age_and_distance(
    staleness: int, weight: float
) -> None:
    """The fresh updates are 1 and 3, the stale one is 8."""
    assert weights((1, 0), (3, 0), (8, staleness)) == pytest.approx([1, 1, weight], abs=5e-6)


def test_distances_are_relative_to_the_largest() -> None:
    """The stale updates 8 and 5 are 6 and 3 from the mean of the fresh ones.

    So L / Lmax is 1 and a quarter.
    """
    found = weights((8, 1), (1, 0), (5, 1), (3, 0))
    assert found[0] == pytest.approx(0.325 + 0.35 * (1 - np.exp(-1)), abs=1e-12)
    assert found[2] == pytest.approx(0.325 + 0.35 * (1 - np.exp(-0.25)), abs=1e-12)


def test_without_fresh_updates_or_distances_only_age_counts() -> None:
    def rates(*uploads: Upload) -> list[float]:
        for each in uploads:
            each.rate = ReflRate().weigh(RateView(each.staleness, 0.0, each.delta)).value
        return ReflRate().weigh_cohort(uploads)

    one, two = Upload(np.ones(2), 1), Upload(np.zeros(2), 3)
    assert rates(one, two) == pytest.approx([4 / 3, 2 / 3], abs=1e-12)
    assert rates(Upload(np.ones(2), 0), one) == pytest.approx([2 / 1.325, 0.65 / 1.325], abs=1e-12)


def test_a_goal_of_one_is_refused() -> None:
    """The weight of a single update relative to the mean is always 1."""
    shape = {"loop": "async", "buffer_size": 1, "stop": {"cycles": 1}}
    with pytest.raises(ConfigError, match="`rate: refl` compares the updates of a cohort"):
        Condition(rate="refl", **shape)
