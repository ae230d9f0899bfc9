"""The server's gradient descent, with FwdLLM's decay, and FedAvg as a special case."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError

from flame.core.progress import Progress
from flame.policies.server_opt import Sgd, StepView
from flame.vectors import weighted_mean

THETA, G = np.array([1.0, -2.0]), np.array([4.0, 0.5])


def test_descent_subtracts_the_aggregate_and_does_not_modify_theta() -> None:
    theta = THETA.copy()
    moved, state = Sgd(lr=0.5).step(theta, G, StepView(Progress()), None)
    assert moved.tolist() == [-1.0, -2.25]
    assert state is None
    assert theta.tolist() == THETA.tolist()


@pytest.mark.parametrize(("lap", "share"), [(0, 1.0), (1, 0.75), (3, 0.25), (4, 0.0), (9, 0.0)])
def test_the_rate_decays_linearly_with_the_rounds(lap: int, share: float) -> None:
    """It is lr (R - r) / R as in FwdLLM's server, and never negative."""
    moved, _ = Sgd(lr=0.5, rounds=4).step(THETA, G, StepView(Progress(round=lap)), None)
    assert moved.tolist() == (THETA - 0.5 * share * G).tolist()


def test_without_decay_the_round_does_not_matter() -> None:
    moved, _ = Sgd(lr=0.5).step(THETA, G, StepView(Progress(round=3)), None)
    assert moved.tolist() == (THETA - 0.5 * G).tolist()


@pytest.mark.parametrize("dtype", [np.float32, np.float64])
def test_the_dtype_of_theta_is_kept(dtype: type[np.floating]) -> None:
    moved, _ = Sgd(lr=0.1).step(THETA.astype(dtype), G.astype(dtype), StepView(Progress()), None)
    assert moved.dtype == dtype
    assert moved.tolist() == (THETA.astype(dtype) - dtype(0.1) * G.astype(dtype)).tolist()


VECTORS = st.lists(st.lists(st.integers(-100, 100), min_size=2, max_size=2), min_size=1, max_size=5)


@pytest.mark.slow
@given(st.lists(st.integers(-100, 100), min_size=2, max_size=2), VECTORS)
def test_lr_1_on_local_deltas_is_fedavg(start: list[int], models: list[list[int]]) -> None:
    """Uploads are theta - w_i, so lr 1 gives theta - mean(theta - w_i) = mean(w_i) (AISTATS'17).

    Integers keep this exact up to one rounding.
    """
    theta = np.array(start, np.float64)
    uploads = [theta - np.array(model, np.float64) for model in models]
    moved, _ = Sgd(lr=1.0).step(
        theta, weighted_mean(uploads, [1.0] * len(models)), StepView(Progress()), None
    )
    np.testing.assert_allclose(moved, np.mean(models, axis=0), rtol=0, atol=1e-12)


@pytest.mark.parametrize(
    "wrong", [{"lr": 0}, {"lr": -1}, {}, {"lr": 1, "decay": "round"}, {"lr": 1, "rounds": 0}]
)
def test_invalid_numbers_are_refused(wrong: dict[str, object]) -> None:
    with pytest.raises(ValidationError):
        Sgd.model_validate(wrong)
