"""No run silently trains on with a layer that a library has cached."""

from copy import deepcopy
from functools import cache

import pytest
import torch
from torch import nn

import flame
from flame.launch.preflight import findings
from flame.runtime.replay import replay
from flame.store.rundir import RunDir
from flame.study import study
from flame.study.local_processes import Leftovers

pytestmark = pytest.mark.slow
SETTINGS = {"clients": 2, "stop": {"rounds": 2}}


@cache
def backbone():
    return nn.Linear(4, 4)


class Points(flame.Task):
    is_cached: bool = True

    def model(self):
        return nn.Sequential(backbone() if self.is_cached else nn.Linear(4, 4), nn.Linear(4, 2))

    def train(self):
        return torch.randn(40, 4), torch.arange(40) % 2

    def test(self):
        return torch.rand(10, 4), torch.arange(10) % 2


@pytest.fixture(autouse=True)
def anew(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    backbone.cache_clear()


def run(**task):
    return flame.run(flame.Condition(baseline="fedavg", task=Points(**task), **SETTINGS))


def test_a_short_study_leaves_its_process_when_a_layer_is_shared(monkeypatch):
    monkeypatch.setattr(findings, "room_for_runs", lambda *_: 2)
    monkeypatch.setattr(findings, "is_sooner_here", lambda *_: True)
    monkeypatch.setattr(study, "_modules", lambda _: set())  # as if this file were a library
    fresh, cached = (
        flame.experiment("fedavg", task=Points(is_cached=each), seeds=[1, 2], **SETTINGS)
        for each in (False, True)
    )
    assert [RunDir(path).world.pool for path in fresh.paths] == [0, 0]
    assert cached.finals()["loss"].to_list() == fresh.finals()["loss"].to_list()


class OnlyBackbone(Points):
    def model(self):
        return backbone()


def test_a_run_with_a_cached_layer_is_extended_as_in_a_fresh_process():
    settings = {"baseline": "fedavg", "task": OnlyBackbone(), "clients": 2}
    flame.run(flame.Condition(**settings, stop={"rounds": 2}))
    longer = flame.Condition(**settings, stop={"rounds": 3})
    losses = []
    for runs in ("runs", "empty"):
        backbone.cache_clear()
        losses.append(flame.run(longer, runs=runs, resume=True).curve()["loss"].to_list())
    assert losses[0] == losses[1]


class Normed(Points):
    def model(self):
        return normed()


@cache
def normed():
    return nn.Sequential(nn.Linear(4, 4), nn.BatchNorm1d(4), nn.Linear(4, 2))


def test_a_cached_model_gets_its_first_state_back():
    first = deepcopy(normed().state_dict())
    condition = flame.Condition(baseline="fedavg", task=Normed(), **SETTINGS)
    trained = flame.run(condition, flame.World(blobs=0))
    torch.testing.assert_close(normed().state_dict(), first, rtol=0, atol=0)
    assert not torch.equal(trained.model()[0].weight, first["0.weight"])
    torch.testing.assert_close(normed().state_dict(), first, rtol=0, atol=0)
    assert all(node.steps and not node.difference for node in replay(trained.path))
    torch.testing.assert_close(normed().state_dict(), first, rtol=0, atol=0)
    assert flame.run(condition).curve()["loss"].equals(trained.curve()["loss"])


@pytest.mark.parametrize("is_cached", [False, True])
def test_a_process_with_a_trained_layer_is_not_used_again(is_cached):
    run(is_cached=False)  # its imports add names to torch
    leftovers = Leftovers()
    run(is_cached=is_cached)
    assert leftovers.clear() != is_cached
