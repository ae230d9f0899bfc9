"""A saving that the meter has refuted isn't given, however the run is carried out."""

from itertools import islice

import pytest

import flame
from flame.launch.resumption.continuation import extend, resume
from flame.runtime.replay import replay
from flame.store.files.cost_audit import doubts_on_costs
from flame.store.rundir import RunDir
from flame.tasks.task import TaskWarning
from parity.invariants.laws import check_run
from tests.counting.small import TwoLayers, condition
from tests.launch.interrupted import books, cut_short

pytestmark = pytest.mark.slow
FULL_S = 8


class Mutual(flame.Algorithm):
    def fit(self, client):
        peer = TwoLayers().model()
        for x, y in islice(client.batches(), self.steps // 2):
            client.step(client.loss(client.model(x) + peer(x), y))


def with_a_peer(rounds=4):
    method, task = Mutual(batch_size=4, steps=8, epochs=None), TwoLayers(sizes=(32,) * 4)
    settings = {"count_work": False, "delays": {"values": [1.0]}, "stop": {"rounds": rounds}}
    return condition(method, task, **settings)


def replays(path):
    return not any(node.difference or node.skipped for node in replay(path))


def trust_savings(patch):
    patch.setattr("flame.counting.saving_check.wrong_saving", lambda *job: None)


@pytest.mark.real
@pytest.mark.warns("charged in full")
def test_a_pair_is_equal_and_replays(tmp_path):
    pair = flame.pair(with_a_peer(), runs=tmp_path, wait=False, workers=1)
    assert pair.verdict == "EQUAL"
    for run in (pair.sim, pair.real):
        assert run.frame("agg_round")["stamp_ns"][-1] / 1e9 == pytest.approx(4 * FULL_S)
        assert "charged in full" in doubts_on_costs(RunDir(run.path))[0]
        assert replays(run.path)
    assert not any(law.broke or law.result.faults for law in check_run(RunDir(pair.sim.path)))


@pytest.mark.warns("charged in full")
def test_a_pool_charges_in_full(tmp_path):
    run = flame.run(with_a_peer(), flame.World(pool=1), runs=tmp_path)
    assert run.virtual_s == pytest.approx(4 * FULL_S)


@pytest.mark.warns("charged in full")
def test_a_resumed_and_a_longer_run_keep_the_decision(tmp_path, monkeypatch):
    made, world = with_a_peer(), flame.World(checkpoint=1)
    whole = flame.run(made, runs=tmp_path / "whole")
    cut = cut_short(made, world, tmp_path / "cut", 35)
    trust_savings(monkeypatch)
    assert books(resume(cut, made, world).path) == books(whole.path)
    with pytest.warns(TaskWarning, match="charged in full"):
        longer = extend(whole.path, with_a_peer(6), flame.World())
    assert longer.virtual_s == pytest.approx(6 * FULL_S)
    assert replays(cut)
    assert replays(longer.path)


def test_a_run_that_began_with_its_saving_keeps_it(tmp_path, monkeypatch, recwarn):
    with monkeypatch.context() as patch:
        trust_savings(patch)
        short = flame.run(with_a_peer(2), runs=tmp_path)
    longer = extend(short.path, with_a_peer(4), flame.World())
    assert longer.virtual_s == pytest.approx(4 * FULL_S / 2)
    assert not any("in full" in str(each.message) for each in recwarn)
