"""The start of a run goes over the data once, and still finds what it should."""

from hashlib import blake2b

import numpy as np
import pytest
import torch

from flame.data import owners
from flame.launch.preflight.preparation import origin_here
from flame.store.identity import compare
from flame.store.provenance import Origin
from flame.tasks.pytorch import nested_tensors
from flame.tasks.pytorch.data import digests, train_test_overlap
from flame.tasks.pytorch.data.samples import source_of
from tests.tasks.pytorch.tasks import X, Y, learner, task


def test_the_digest_is_that_of_the_data_and_of_each_part():
    own = task(train=lambda: (X[:40], Y[:40], {"owner": np.arange(40) % 7}))
    made = learner(own, clients=7, partition={"type": "column", "by": "owner"})
    parts = [torch.tensor(made.task.rows(node)) for node in made.facts.samples]
    assert made.facts.data == nested_tensors.digest([X[:40], Y[:40], X[40:], Y[40:], *parts])


def test_each_byte_is_hashed_once(monkeypatch):
    x, y, hashed = torch.rand(5_000, 4), torch.randint(2, (5_000,)), []

    class Counting:
        def __init__(self, **settings):
            self.hasher = blake2b(**settings)
            self.hexdigest = self.hasher.hexdigest

        def update(self, data):
            hashed.append(len(data))
            self.hasher.update(data)

    for module in (nested_tensors, digests):
        monkeypatch.setattr(module, "blake2b", Counting)
    monkeypatch.setattr(
        train_test_overlap, "hash", lambda row: hashed.append(len(row)), raising=False
    )
    made = learner(task(train=lambda: (x, y)))
    origin_here(made), made.task.warnings()
    assert x.nbytes < sum(hashed) < 1.1 * (x.nbytes + 2 * y.nbytes)  # the parts are as large as y


def test_the_contents_follow_the_data_and_not_the_seed():
    first, second = (learner(task(), seed=seed).task.contents() for seed in (1, 2))
    assert first == second != learner(task(x=X + 1)).task.contents()


def test_contents_of_an_earlier_release_are_neither_equal_nor_different():
    old, new = Origin("split", "0a"), Origin("split", "0b-2")
    assert (compare(old, new).inputs, compare(old, new).remarks) == ([], [])
    assert compare(old, Origin("other", "0b-2")).inputs == ["other data"]
    assert "isn't checked" in compare(old, new, same_draws=False).remarks[0]
    assert compare(Origin("other", "0c-2"), new, same_draws=False).inputs == ["other data"]


@pytest.mark.slow
@pytest.mark.parametrize("dtype", [torch.uint8, torch.float16, torch.float32, torch.int64])
@pytest.mark.parametrize("width", [1, 3, 8])
@pytest.mark.parametrize("collides", [False, True])
def test_shared_rows_are_counted_exactly(dtype, width, collides, monkeypatch):
    monkeypatch.setattr(train_test_overlap, "AT_ONCE", 16)
    if collides:
        monkeypatch.setattr(
            train_test_overlap, "_checksums", lambda parts: np.zeros(len(parts[0]), "u8")
        )
    x = torch.randint(3 if width > 1 else 99, (90, width), generator=torch.Generator()).to(dtype)
    train, test = (source_of((part, torch.zeros(len(part))), "", None) for part in x.split(50))
    expected = sum(row in x[:50].tolist() for row in x[50:].tolist())
    assert train_test_overlap.shared_rows(train, test) == (expected, 40)


def test_numbered_owners_get_no_names(monkeypatch):
    own = task(train=lambda: (X[:40], Y[:40], {"owner": np.arange(40) % 7}))
    monkeypatch.setattr(owners, "owner_name", None)
    made = learner(own, clients=5, partition={"type": "column", "by": "owner"})
    assert any("7" in str(text) for text in made.task.warnings())
