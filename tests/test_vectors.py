"""Arithmetic on parameter vectors, compared with independent code for the formulas.

See docs/reference/settings.md#commit and docs/reference/settings.md#rate.
"""

from fractions import Fraction
from math import fsum

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.extra.numpy import arrays

from flame.core.tensor import LARGE, Tensor
from flame.vectors import (
    adopted,
    array,
    from_bfloat16,
    half_variance,
    norm,
    ordered_sum,
    same_bytes,
    tensor,
    to_bfloat16,
    vector,
    weighted_mean,
)

FLOATS = st.floats(-1e3, 1e3, width=32)


def uploads_of(rows: list[list[float]], dtype: str = "float32"):
    return [np.array(row, dtype) for row in rows]


@pytest.mark.slow
@settings(max_examples=50, deadline=None)
@given(
    st.lists(
        st.tuples(st.lists(FLOATS, min_size=3, max_size=3), st.floats(0, 1)), min_size=1, max_size=7
    )
)
def test_weighted_mean_divides_by_the_number_of_uploads(rows):
    uploads, rates = uploads_of([row for row, _ in rows], "float64"), [rate for _, rate in rows]
    exact = [
        sum(Fraction(rate) * Fraction(row[i]) for row, rate in rows) / len(rows) for i in range(3)
    ]
    assert weighted_mean(uploads, rates) == pytest.approx(
        [float(value) for value in exact], rel=1e-12, abs=1e-9
    )


def test_weighted_mean_adds_in_the_order_given_and_rounds_once():
    uploads = uploads_of([[1e8, 1.0], [1.0, 1e-8], [-1e8, -1.0]])
    got = weighted_mean(uploads, [1.0, 1.0, 1.0])
    assert got.dtype == np.float32
    assert got.tolist() == [
        np.float32(1 / 3),
        np.float32((1.0 + float(np.float32(1e-8)) - 1.0) / 3),
    ]


def test_weighted_mean_without_uploads_is_an_error():
    with pytest.raises(ValueError, match="no uploads"):
        weighted_mean([], [])


def test_shares_are_divided_by_their_sum_and_rates_are_not():
    uploads = uploads_of([[1.0], [3.0]], "float64")
    assert weighted_mean(uploads, [1.0, 1.0], [30, 10]).tolist() == [1.5]
    assert weighted_mean(uploads, [1.0, 0.5], [30, 10]).tolist() == [(30 * 1 + 10 * 0.5 * 3) / 40]


def test_the_sum_is_in_float64():
    assert ordered_sum(uploads_of([[1e8], [1.0], [-1e8]])).tolist() == [1.0]


@pytest.mark.slow
@settings(max_examples=50, deadline=None)
@given(st.lists(st.lists(FLOATS, min_size=4, max_size=4), min_size=2, max_size=9))
def test_half_variance_follows_the_formula(rows):
    half = len(rows) // 2
    means = [
        [fsum(row[i] for row in part) / len(part) for i in range(4)]
        for part in (rows[:half], rows[half:])
    ]
    expected = fsum((a - b) ** 2 for a, b in zip(*means, strict=True)) / (2 * 4)
    assert half_variance(uploads_of(rows)) == pytest.approx(expected, rel=1e-9, abs=1e-9)


def test_half_variance_needs_two_uploads():
    assert half_variance([]) is None
    assert half_variance(uploads_of([[1, 2]])) is None


# ---- bfloat16


def bits(values: Tensor) -> list[int]:
    return array(values).tolist()


def of_torch(values: np.ndarray) -> list[int]:
    return torch.tensor(values).to(torch.bfloat16).view(torch.uint16).tolist()


@pytest.mark.slow
@given(arrays(np.uint32, st.integers(1, 40)))
def test_any_float32_is_rounded_as_torch_does(words: np.ndarray) -> None:
    values = words.view(np.float32)
    values = values[~np.isnan(values)]
    assert bits(to_bfloat16(tensor(values))) == of_torch(values)


@pytest.mark.slow
@given(arrays(np.float64, st.integers(1, 40), elements=st.floats(allow_nan=False)))
@pytest.mark.filterwarnings("ignore:overflow:RuntimeWarning")
def test_any_float64_is_rounded_as_torch_does(values: np.ndarray) -> None:
    assert bits(to_bfloat16(tensor(values))) == of_torch(values)


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (1 + 2**-8, 1.0),
        (1 + 3 * 2**-8, 1 + 2**-6),
        (1 + 2**-8 + 2**-20, 1 + 2**-7),
        (-1 - 2**-8, -1.0),
        (3.4e38, np.inf),
        (2.0**-133, 2.0**-133),
        (2.0**-135, 0.0),
    ],
)
def test_ties_go_to_even_and_the_ends_are_kept(value: float, expected: float) -> None:
    assert vector(
        from_bfloat16(to_bfloat16(tensor(np.array([value], np.float32))), "float64")
    ).tolist() == [expected]


@pytest.mark.parametrize("word", [0x7F800001, 0x7FFFFFFF, 0xFFFFFFFF, 0xFFC00000, 0x7F80FFFF])
def test_nan_stays_nan(word: int) -> None:
    values = np.array([word], np.uint32).view(np.float32)
    assert bits(to_bfloat16(tensor(values))) == [0x7FC0]
    assert np.isnan(vector(from_bfloat16(to_bfloat16(tensor(values)), "float32"))).all()


@pytest.mark.slow
@given(arrays(np.uint16, st.integers(1, 40)), st.sampled_from(["float32", "float64"]))
def test_rounding_twice_changes_nothing(halves: np.ndarray, dtype: str) -> None:
    values = Tensor("bfloat16", halves.shape, halves.tobytes())
    wide = from_bfloat16(values, dtype)
    assert (wide.dtype, wide.shape) == (dtype, values.shape)
    there = to_bfloat16(wide)
    known = ~np.isnan(vector(wide))
    assert array(there)[known].tolist() == array(values)[known].tolist()
    assert from_bfloat16(there, dtype) == wide or not known.all()


def test_other_dtypes_are_unchanged() -> None:
    values = tensor(np.array([1.0, 2.0]))
    assert from_bfloat16(values, "float32") is values


def test_the_norm_of_a_long_vector_counts_each_value_once() -> None:
    assert norm(np.arange(100_003, dtype=np.float32)) == sum(n * n for n in range(100_003)) ** 0.5


def test_a_new_long_vector_becomes_a_tensor_without_a_copy_and_cannot_change():
    values = np.arange(LARGE, dtype=np.float32)
    assert not np.shares_memory(vector(adopted(values[1:])), values)  # it doesn't own its memory
    assert adopted(values) == tensor(values)
    assert np.shares_memory(vector(adopted(values)), values)
    with pytest.raises(ValueError, match="read-only"):
        values[0] = 1


def test_bytes_tell_the_zeros_apart_and_not_the_nans():
    values = np.array([0.0, np.nan, 1.0], np.float32)
    assert same_bytes(values, values.copy())
    assert not same_bytes(values, np.array([-0.0, np.nan, 1.0], np.float32))
