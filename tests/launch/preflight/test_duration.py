"""The estimate of wall time, held against what simulations then do."""

from dataclasses import replace

import pytest

import flame
from flame.config.world import World
from flame.launch.preflight.estimates.duration import uses_other_hosts, wall_time
from flame.launch.preflight.estimates.measurements import LearnerFacts, measure
from flame.store.rundir import RunDir

WORK_S, EVALUATION_S = 1.0, 3.0
GATE = [{"type": "variance", "threshold": 1.0}, {"type": "cap", "max": 4}]


def condition(**fields):
    delays = {"lognormal": {}, "factor": 0.01}
    usual = {
        "clients": 40,
        "buffer_size": 4,
        "concurrency": 4,
        "select": "random",
        "delays": delays,
    }
    return flame.Condition(**usual | {"method": "backprop", "stop": {"rounds": 40}} | fields)


def facts(given):
    samples = dict.fromkeys(given.nodes, given.task.samples)
    return LearnerFacts(unit_s=WORK_S, evaluate_s=EVALUATION_S, samples=samples)


@pytest.mark.slow
@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"method": {"type": "local_sgd", "steps": 3}, "eval": {"every": 4}},
        {"loop": "async", "concurrency": 12, "stop": {"runtime_s": 30_000}},
        {"commit": [{"type": "pool_size", "n": 10}], "stop": {"accepts": 240}},
        {"method": "forward_gradient", "commit": GATE},
    ],
    ids=str,
)
def test_the_estimate_covers_the_work_and_the_waiting_of_a_run(fields, tmp_path):
    given = condition(**fields)
    frame = RunDir(flame.run(given, runs=tmp_path).path).telemetry.frame
    units = frame("trainer_round").height * getattr(given.method, "steps", 1)
    computing = units * WORK_S + frame("agg_eval").height * EVALUATION_S
    waiting = frame("agg_round")["stamp_ns"].max() / 1e9
    for kind, took in (("sim", computing), ("real", waiting)):
        least, most = wall_time(given, facts(given), World(kind=kind), 2)
        assert 0.75 * least < took < 1.25 * most
        assert least == most or fields.get("commit") == GATE


@pytest.mark.parametrize(
    ("world", "is_known"),
    [
        ({"kind": "real", "broker": "localhost:1883"}, True),
        ({"kind": "real", "broker": "localhost:1883", "remote": 1}, False),
        ({"kind": "real", "broker": "far.example:1883"}, False),
        ({"executor": "ray"}, False),
    ],
    ids=str,
)
def test_no_time_is_given_for_other_hosts(world, is_known):
    assert uses_other_hosts(World(**world)) != is_known


@pytest.mark.slow_except("{'type': 'random', 'every': 'commit'}")
@pytest.mark.parametrize(
    "select", ["random", {"type": "random", "every": "commit"}, "oort"], ids=str
)
def test_only_gradients_that_are_computed_take_their_time(select, tmp_path):
    method = {"type": "forward_gradient", "estimator": "from_gradient"}
    commit = [{"type": "pool_size", "n": 40}]
    given = condition(method=method, select=select, commit=commit, stop={"rounds": 6})
    measured = measure(given, World())
    assert measured.reusing_s is not None
    work = RunDir(flame.run(given, runs=tmp_path).path).telemetry.frame("trainer_round")
    took = work.n_unique(["trainer", "version"]) * WORK_S + work.height * 0.01
    timed = replace(measured, unit_s=WORK_S + 0.01, reusing_s=0.01, evaluate_s=0.0)
    least, most = wall_time(given, timed, World(), 2)
    assert 0.8 * least < took < 1.2 * most
    assert least == most or select == "oort"
