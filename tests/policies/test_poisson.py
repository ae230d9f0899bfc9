"""Poisson sampling: each client is selected independently, with the same probability.

A cycle closes when all selected clients have answered.
"""

from typing import Any

import numpy as np
import pytest

from flame.config import Condition
from flame.core.progress import Progress
from flame.errors import ConfigError
from flame.policies.select import Poisson, SelectView
from tests.methods.parabolas import Closes, condition, federation

NODES = [f"t{number:02}" for number in range(20)]


@pytest.mark.slow
def test_each_client_is_selected_independently() -> None:
    """The sizes have the mean and the variance of the binomial, without the empty cohort."""
    cohorts = [
        Poisson(rate=0.2).cohort(SelectView(NODES, Progress(), 1, ordinal))
        for ordinal in range(4000)
    ]
    sizes = np.array([len(cohort) for cohort in cohorts])
    empty = 0.8**20
    mean = 4 / (1 - empty)
    assert sizes.min() == 1
    assert sizes.mean() == pytest.approx(mean, rel=0.02)
    assert sizes.var() == pytest.approx((3.2 + 16) / (1 - empty) - mean**2, rel=0.07)
    shares = [np.mean([node in cohort for cohort in cohorts]) for node in NODES]
    assert shares == pytest.approx([0.2 / (1 - empty)] * 20, abs=0.03)


def test_the_order_of_free_clients_does_not_matter() -> None:
    there, back = (
        Poisson(rate=0.5).cohort(SelectView(free, Progress(), 1, 7))
        for free in (NODES, NODES[::-1])
    )
    assert there == back == sorted(there)


def closes(**changes: Any) -> list[Any]:
    """Return the records of 40 cycles with 20 clients."""
    of = condition(
        {"type": "local_sgd"},
        40,
        **{"clients": 20, "select": {"type": "poisson", "rate": 0.2}} | changes,
    )
    seen = Closes()
    server, simulation = federation(of, seen)
    simulation.run()
    assert server.accepts == sum(each.goal for each in seen.closes)
    return seen.closes


def test_a_cycle_closes_when_all_selected_clients_have_answered() -> None:
    found = closes()
    assert len(found) == 40
    assert all(each.goal == each.concurrency == len(each.cohort) for each in found)
    assert all(each.in_flight == 0 for each in found)
    assert len({each.goal for each in found}) > 3


def test_a_client_that_drops_out_is_replaced() -> None:
    """One leaves while it works, and some give up. The number of answers in a cycle stays."""
    found = closes(
        delays={"values": [1, 2, 30]},
        population={"leaves": {"t05": 20.5}},
        availability={"abandon_s": 20},
    )
    assert len(found) == 40
    assert all(each.goal == len(each.cohort) for each in found)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"loop": "async"}, "so does `loop: async`"),
        ({"sizes": {"type": "var_tracking", "goal_max": 10}}, "so does `sizes: var_tracking`"),
        ({"select": {"type": "poisson", "rate": 0.01}}, "selects 0.1 of 10 clients"),
        ({"aggregate": "krum"}, "a round may have only 1"),
    ],
)
def test_unsuitable_settings_are_refused(changes: Any, message: str) -> None:
    plain = {"stop": {"cycles": 1}, "select": {"type": "poisson", "rate": 0.2}}
    with pytest.raises(ConfigError, match=message):
        Condition(**(plain | changes))
