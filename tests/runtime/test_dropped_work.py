"""Work that the server has cancelled is charged, but not computed, and no record changes."""

from unittest.mock import patch

import pytest

import flame
from flame.cli.entry import call
from flame.core.computations import Work
from flame.runtime.compute.executors import Deferred
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.compute.pool import Pool
from flame.store.rundir import RunDir
from parity.explainer.first_difference import MEASURED
from tests.stage import condition as staged
from tests.stage import numbers

WAYS = {
    "over_select": {"over_select": 2},
    "deadline": {"buffer_size": 6, "concurrency": 6, "deadline_s": 3.5},
    "dropouts": {"dropouts": "drop", "availability": {"trace": "syn_50", "time_scale": 200}},
}


def dropping(way, rounds=6):
    usual = {"task": "toy", "baseline": "fedavg", "clients": 12, "buffer_size": 3, "concurrency": 3}
    delays = {"values": [1, 2, 3, 5, 8]}
    return flame.Condition(**usual | WAYS[way], delays=delays, stop={"rounds": rounds})


def records(run):
    found = (line["record"] for line in RunDir(run.path).telemetry.lines())
    return [
        {name: value for name, value in record.items() if name not in MEASURED}
        for record in found
        if record["kind"] not in ("run_meta", "resource", "step_timing")
    ]


def computing_all(condition, runs):
    """Return the run of a flame that computes dropped work too, as releases up to 0.6 did."""
    with patch.object(Deferred, "withdraw", lambda self: False):
        return flame.run(condition, runs=runs)


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_only_the_updates_that_are_sent_are_computed(way, tmp_path, monkeypatch):
    before, computed, run = computing_all(dropping(way), tmp_path), [], Learner.run
    monkeypatch.setattr(Learner, "run", lambda self, job: computed.append(job) or run(self, job))
    now = flame.run(dropping(way), runs=tmp_path)
    assert sum(isinstance(job, Work) for job in computed) == now.frame("trainer_round").height
    assert now.frame("straggler").filter("dropped")["work_ns"].sum() > 0
    assert records(now) == records(before)


@pytest.mark.slow
def test_old_and_new_journals_replay_and_go_on(tmp_path):
    whole = flame.run(dropping("over_select", 9), runs=tmp_path / "whole")
    old = computing_all(dropping("over_select"), tmp_path / "old")
    new = flame.run(dropping("over_select"), runs=tmp_path / "new")
    for run in (old, new):
        assert call("replay", [str(run.path)]) == 0
        longer = flame.run(dropping("over_select", 9), runs=run.path.parent, resume=True)
        assert records(longer) == records(whole)
        assert call("replay", [str(longer.path)]) == 0


@pytest.mark.slow
@pytest.mark.parametrize("pool", [2, "auto"])
def test_a_pool_gives_the_same_records(pool, tmp_path):
    pooled = flame.run(dropping("deadline"), flame.World(pool=pool), runs=tmp_path)
    assert records(pooled) == records(computing_all(dropping("deadline"), tmp_path))


def test_a_pool_never_begins_withdrawn_work():
    pool = Pool(open_learner(staged(clients=2, buffer_size=1)), 1)
    try:
        work = Work("t0", 0, 0, 0, {"theta": numbers(0.0, 0.0)})
        dropped, needed = pool.submit(work), pool.submit(work)
        assert dropped.withdraw()
        assert needed.wait().result is not None
        assert dropped.finished is None
    finally:
        pool.close()
