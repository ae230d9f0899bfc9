"""Split perturbations: each client probes a share of the tensors.

All tensors are covered in turn, and the mean of a covering cohort is an unbiased gradient.
"""

from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError

from flame.config import Condition, ConfigError
from flame.core.rng import derive
from flame.methods.forward_gradient.perturb import Guided, MeanOf, Single, Split
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import Layout

LAYOUT = Layout(("a", "b", "c", "d", "e"), ((2, 3), (2,), (1,), (4,), (3,)))
SEEDS = st.integers(0, 2**64 - 1)


def probed(split: Split, turn: int, layout: Layout = LAYOUT, seed: int = 12345) -> list[str]:
    """Return the names of the tensors that an assignment probes."""
    (probe,) = split.draw(split.assign_seed(seed, turn), layout, None)
    names = [name for name, part, _ in layout.slices() if probe[part].any()]
    assert np.count_nonzero(probe) == sum(
        part.stop - part.start for name, part, _ in layout.slices() if name in names
    )
    return names


def test_neighbouring_tensors_are_in_one_share() -> None:
    """floor(i S / T) for five tensors: 0 0 0 1 1 with two shares, 0 0 1 1 2 with three."""
    assert [probed(Split(shares=2), turn) for turn in (0, 1, 2)] == [
        ["a", "b", "c"],
        ["d", "e"],
        ["a", "b", "c"],
    ]
    assert [probed(Split(shares=3), turn) for turn in (3, 4, 5)] == [["a", "b"], ["c", "d"], ["e"]]


@pytest.mark.slow
@given(st.integers(1, 12), st.data(), SEEDS, st.integers(0, 10**9))
def test_consecutive_assignments_cover_each_tensor_once(
    tensors: int, data: st.DataObject, seed: int, first: int
) -> None:
    layout = Layout(
        tuple(f"t{i}" for i in range(tensors)), tuple((i % 3 + 1,) for i in range(tensors))
    )
    split = Split(shares=data.draw(st.integers(1, tensors)))
    covered = [
        name
        for turn in range(first, first + split.shares)
        for name in probed(split, turn, layout, seed)
    ]
    assert sorted(covered) == sorted(layout.names)


@given(SEEDS, st.integers(1, 256), st.integers(0, 10**9))
def test_a_seed_has_64_bits_and_encodes_its_share(seed: int, shares: int, turn: int) -> None:
    dealt = Split(shares=shares).assign_seed(seed, turn)
    assert 0 <= dealt < 2**64
    assert dealt % shares == turn % shares


@pytest.mark.slow
@given(SEEDS)
def test_one_share_is_the_whole_perturbation(seed: int) -> None:
    for inner in (Single(), MeanOf(probes=3), Guided(candidates=3)):
        towards = np.linspace(-1, 1, LAYOUT.size)
        assert (
            Split(shares=1, of=inner).draw(seed, LAYOUT, towards).tobytes()
            == inner.draw(seed, LAYOUT, towards).tobytes()
        )


@pytest.mark.slow
@pytest.mark.parametrize(
    "inner", [Single(), Single(distribution="sphere"), MeanOf(probes=2, distribution="rademacher")]
)
def test_the_mean_over_a_covering_cohort_is_an_unbiased_gradient(inner: Any) -> None:
    """L is linear, so d = <g, v>.

    Over 4000 cohorts of S = 3, (1/S) sum S d v has the mean g, within five standard errors.
    """
    split, g = Split(shares=3, of=inner), np.linspace(-2, 3, LAYOUT.size)
    means = np.array([cohort_mean(split, g, number) for number in range(4000)])
    error = means.std(axis=0) / len(means) ** 0.5
    assert np.all(np.abs(means.mean(axis=0) - g) < 5 * error)
    assert np.all(error < 0.2)


@pytest.mark.slow
def test_the_variance_of_a_cohort_is_the_sum_over_its_shares() -> None:
    """For one gaussian probe each, E ||mean - g||^2 is the sum of (p_s + 1) ||g_s||^2.

    See docs/reference/settings.md#methodperturb.
    """
    split, g = Split(shares=3), np.linspace(-2, 3, LAYOUT.size)
    errors = [np.sum((cohort_mean(split, g, number) - g) ** 2) for number in range(8000)]
    blocks = [slice(0, 8), slice(8, 13), slice(13, 16)]
    expected = sum((g[block].size + 1) * np.sum(g[block] ** 2) for block in blocks)
    assert np.mean(errors) == pytest.approx(expected, rel=0.06)


def cohort_mean(split: Split, g: Any, number: int) -> Any:
    """Return the mean of the uploads of S consecutive assignments."""
    uploads = []
    for turn in range(split.shares):
        seed = split.assign_seed(derive(1, number, turn), turn)
        probes = split.draw(seed, LAYOUT, None)
        uploads.append(split.combine(seed, probes @ g, probes).delta)
    return np.mean(uploads, axis=0)


def test_guided_uses_its_share_of_u() -> None:
    """It chooses the same candidates as on a model that has only these tensors."""
    split, towards = Split(shares=2, of=Guided(candidates=4)), np.linspace(-1, 1, LAYOUT.size)
    seed = split.assign_seed(99, 1)
    alone = Layout(LAYOUT.names[3:], LAYOUT.shapes[3:])
    assert (
        split.draw(seed, LAYOUT, towards)[0, 9:].tolist()
        == split.of.draw(seed, alone, towards[9:])[0].tolist()
    )
    assert split.wants_direction(1, 1)
    assert not split.wants_direction(0, 1)


@pytest.mark.parametrize(
    "wrong",
    [{}, {"shares": 0}, {"shares": 257}, {"shares": 2, "of": {"type": "split", "shares": 2}}],
)
def test_invalid_numbers_are_refused(wrong: dict[str, Any]) -> None:
    with pytest.raises(ValidationError):
        Split.model_validate(wrong)


def test_more_shares_than_tensors_are_refused_before_a_run() -> None:
    """The toy task has two tensors: weight and bias."""

    def learner(**split: Any) -> Learner:
        method = {"type": "forward_gradient", "perturb": {"type": "split", **split}}
        return open_learner(Condition.model_validate({"stop": {"cycles": 1}, "method": method}))

    learner(shares=2, of="best_of")
    with pytest.raises(
        ConfigError, match=r"`perturb\.shares` is 3, but the model has only 2 trainable tensors"
    ):
        learner(shares=3)
