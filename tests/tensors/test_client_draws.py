"""Draws for many clients at once have the bits of single draws, with and without numba."""

from hashlib import blake2b
from math import inf

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from flame.core.client_names import Names
from flame.core.rng import derive
from flame.policies.partition.rule import generator, mix_labels
from flame.tensors import client_draws, numba_start

NAME = st.text(st.characters(codec="utf-8", exclude_characters="\0"))


@pytest.fixture(params=["compiled", "plain"])
def way(request, monkeypatch):
    monkeypatch.setattr(client_draws, "MANY", 1)
    monkeypatch.setattr(numba_start, "WORTH_NS", inf if request.param == "plain" else 0)


@pytest.mark.slow
@given(st.lists(NAME), st.lists(st.integers() | st.text()))
def test_any_names_get_the_numbers_that_they_get_alone(names, path):
    alone = [derive(3, *path, name) for name in names]
    assert client_draws.derive_by_name(client_draws.as_texts(names), 3, *path).tolist() == alone


@pytest.mark.slow
@pytest.mark.parametrize("count", [0, 1, 7, 10, 11, 1001])
def test_clients_and_numbers_get_their_own_draws(way, count):
    names = Names(count)
    by_name = client_draws.derive_by_name(client_draws.texts_of(names), 5, "select", 12)
    assert by_name.tolist() == [derive(5, "select", 12, name) for name in names]
    assert client_draws.derive_by_number(count, 5).tolist() == [derive(5, n) for n in range(count)]


def test_texts_of_every_length_up_to_two_blocks(way):
    texts = [b"", b"\xff", b"a\0c", b"12345678", b"123456789"]
    for length in range(2 * client_draws.BLOCK):
        prefix = bytes(range(length))
        expected = [blake2b(prefix + text, digest_size=8).hexdigest() for text in texts]
        assert [
            f"{n:016x}" for n in client_draws.hash_each(prefix, np.array(texts)).tolist()
        ] == expected


def test_each_part_is_shuffled_by_its_own_generator():
    sizes = [0, 1, 2, 3, 8, 9, 0, 255, 256, 257, 70_000, *range(40)]
    parts = np.split(np.arange(sum(sizes)) * 3, np.cumsum(sizes)[:-1])
    for client, (part, mixed) in enumerate(zip(parts, mix_labels(parts, 9), strict=True)):
        assert np.array_equal(mixed, part[generator(9, "order", client).permutation(len(part))])
