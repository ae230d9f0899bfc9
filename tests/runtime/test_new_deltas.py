"""An update is uploaded without a copy only if flame has made its array."""

import pytest

import flame
from flame.runtime.compute.method_output_checks import makes_new_delta


class OwnAnswer(flame.FedAvg):
    """It may send any array."""


class OwnFit(flame.Algorithm):
    """flame computes the difference to what it returns."""


@pytest.mark.parametrize(
    ("method", "is_new"),
    [
        ("fedprox", True),
        (OwnFit(), True),
        (OwnAnswer(), False),
        ("fedsgd", False),
        ("backprop", False),
    ],
)
def test_a_gradient_of_the_task_and_a_users_array_are_copied(method, is_new):
    assert makes_new_delta(flame.Condition(method=method, stop={"rounds": 1}).method) == is_new
