"""Sums in blocks, with NumPy or with numba, give the bits of a plain sum."""

import gc
import pickle
import weakref
from math import inf, sqrt
from types import SimpleNamespace

import numpy as np
import pytest

import flame
from flame import vectors
from flame.roles.updates.running_sums import Sums
from flame.tensors import numba_start
from flame.vectors import BLOCK, same_bytes

SIZE = 8 * BLOCK + 1003


@pytest.fixture(autouse=True, params=[0, inf], ids=["numba", "numpy"])
def host(request, monkeypatch):
    monkeypatch.setattr(numba_start, "WORTH_NS", request.param)


def rows(count, size=SIZE):
    """They have values of all sizes, and begin at an odd byte, as they may in a message."""
    draws = np.random.default_rng(count)
    values = draws.standard_normal((count, size)) * 10.0 ** draws.integers(-3, 3, (count, size))
    values[:, :3] = -0.0, 1e-44, 0.0
    return [np.frombuffer(b"." + row.astype("f4").tobytes(), "f4", offset=1) for row in values]


def right_variance(wide):
    half = len(wide) // 2
    gap = sum(wide[:half]) / half - sum(wide[half:]) / (len(wide) - half)
    return np.add.reduce(gap * gap) / (2 * len(gap))


@pytest.mark.parametrize("size", [vectors.LONG, SIZE])
def test_norms_and_steps(size):
    x, v = rows(2, size)
    wide = x.astype(float)
    assert vectors.norm(x) == sqrt(np.add.reduce(wide * wide))
    assert vectors.norm(x[::-1]) == sqrt(np.add.reduce((wide * wide)[::-1].copy()))
    assert vectors.distance(x, v) == sqrt(np.add.reduce((wide - v) ** 2))
    assert same_bytes(vectors.stepped(x, 0.3, v), x - np.float32(0.3) * v)
    assert same_bytes(vectors.vector(vectors.tensor(x)), x)


@pytest.mark.parametrize("count", [2, 5, 11])
def test_means_and_variances_whether_uploads_are_kept_or_summed(count):
    uploads, rates = rows(count), np.linspace(0.1, 1.7, count).tolist()
    wide = [each.astype(float) for each in uploads]
    mean = sum(each * (rate * 3.0) for each, rate in zip(wide, rates, strict=True)) / (3.0 * count)
    assert same_bytes(vectors.weighted_mean(uploads, rates, [3.0] * count), mean.astype("f4"))
    assert vectors.half_variance(uploads) == right_variance(wide)
    summed = Sums(flame.FedAvg(shares="samples"), count)
    for number, (delta, rate) in enumerate(zip(uploads, rates, strict=True)):
        summed.add(SimpleNamespace(delta=delta, rate=rate, samples=3, sent={}))
        if number == 8:  # a checkpoint, while an update waits
            summed = pickle.loads(pickle.dumps(summed))
    assert summed.take_variance() == right_variance(wide)
    assert same_bytes(summed.take_mean(np.dtype("f4"))[0], mean.astype("f4"))


@pytest.mark.parametrize("rates", [[1.0, 0.3, 2.0], [-1.0, -0.5, 0.0], [1.0, inf, 1.0]])
@pytest.mark.parametrize("share", [0, 0.02])
def test_the_mean_of_sparse_updates_has_the_bits_of_the_dense_sum(rates, share):
    draws, shape = np.random.default_rng(0), (3, SIZE)
    uploads = draws.standard_normal(shape, np.float32) * (draws.random(shape) < share)  # also -0
    uploads[1, 7] = np.nan if share else 0
    summed = Sums(flame.FedAvg(shares="samples"), 3)
    with np.errstate(invalid="ignore"):
        for delta, rate in zip(uploads, rates, strict=True):
            summed.add(SimpleNamespace(delta=delta, rate=rate, samples=1, sent={}))
        total = sum(rate * row.astype(float) for rate, row in zip(rates, uploads, strict=True))
        assert same_bytes(summed.take_mean(np.dtype("f4"))[0], (total / 3).astype("f4"))
        assert same_bytes(vectors.weighted_mean([*uploads], rates), (total / 3).astype("f4"))


def test_infinities_and_nans_stay_in_their_places():
    uploads = [each.copy() for each in rows(5)]
    uploads[0][7], uploads[4][7], uploads[2][-1], uploads[3][300] = inf, -inf, np.nan, inf
    with np.errstate(invalid="ignore"):
        right = (sum(each.astype(float) * 0.3 for each in uploads) / 5).astype("f4")
        np.testing.assert_array_equal(vectors.weighted_mean(uploads, [0.3] * 5), right)
    assert vectors.norm(uploads[3]) == inf
    assert np.isnan(vectors.norm(uploads[2]))


def test_a_sum_lets_go_of_its_vectors_without_a_collection_of_garbage():
    gc.disable()
    try:
        values = np.ones(SIZE)
        seen = weakref.ref(values)
        assert vectors.norm(values) == sqrt(SIZE)
        del values
        assert seen() is None
    finally:
        gc.enable()


def test_one_value_that_is_not_finite_is_found():
    values = np.full(SIZE, np.finfo("f4").max)
    assert vectors.finite(values)
    for place, value in ((0, np.nan), (SIZE // 2, np.inf), (-1, -np.inf)):
        broken = values.copy()
        broken[place] = value
        assert not vectors.finite(broken)
