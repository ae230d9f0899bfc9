"""Edges and split learning among clients that go offline, and beside FedAvg's draws."""

import pytest

import flame
from bench.faults.swarm.outcomes import run_in_memory
from bench.faults.swarm.own_code import Moody, Tiny
from flame.errors import ConfigError
from flame.examples.tiers.hierarchy import Hierarchy
from flame.examples.tiers.split_learning import SplitLearning
from flame.migrations.corrections import example_absences
from flame.store.rundir import RunDir
from tests.methods.algorithm.small import condition
from tests.roles.listed import Listed, jobs
from tests.tiers.weight_loops import LOCAL, assert_close, first, rounds_of, samples

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("error::UserWarning")]
EDGES = Hierarchy(steps=1, edge_rounds=1, cloud_latency_s=0)
SPLIT = SplitLearning(cut=1, exchanges=1, front_work=1)
EXAMPLES = pytest.mark.parametrize("method", [EDGES, SPLIT], ids=["edges", "split"])


def tiny(method, **settings):
    usual = {"task": Tiny(), "clients": 4, "clients_per_round": 4, "delays": {"values": [1.0]}}
    return flame.Condition(method=method, **usual | {"stop": {"rounds": 4}} | settings)


def cohorts(history):
    closes = [close for close in history.by_kind["agg_round"] if close["committed"]]
    return [sorted(each["trainer"] for each in close["cohort"]) for close in closes]


@EXAMPLES
def test_they_dont_wait_for_phones_that_are_offline(method):
    run = flame.run(tiny(method, clients=40, availability={"trace": "phone_2st"}))
    assert (run.verdict, round(run.virtual_s)) == ("COMPLETED", 4)
    stored = RunDir(run.path)
    assert example_absences(stored)  # had an earlier release made it
    assert not stored.corrections


@EXAMPLES
@pytest.mark.parametrize("every_s", [None, 5])
def test_they_go_on_with_those_who_are_online_and_wait_for_the_first(method, every_s):
    model = Listed(steps=("", "02", "13"), every_s=every_s)
    history = run_in_memory(tiny(method, system_model=model, stop={"rounds": 7}))
    assert history.verdict == "COMPLETED"
    assert jobs(history)[0][0] == pytest.approx(every_s or 0, abs=0.01)
    assert (cohorts(history)[0], cohorts(history)[-1]) == (["t0", "t2"], ["t1", "t3"])


@EXAMPLES
@pytest.mark.parametrize("model", [None, Moody()], ids=["always", "by a rule"])
def test_with_same_clients_they_train_those_of_fedavg(method, model):
    settings = {"clients": 12, "clients_per_round": 3, "same_clients": True, "system_model": model}
    fedavg = cohorts(run_in_memory(tiny(flame.FedAvg(steps=1), **settings)))
    assert cohorts(run_in_memory(tiny(method, **settings))) == fedavg


class OneApart(Hierarchy):
    far: int = 1

    def edge_of(self, client):
        return self.far * (client == 3)


def test_a_subclass_chooses_the_edge_of_each_client():
    cloud, edges = first(), [[0, 1, 2], [3]]
    for _ in range(3):
        cloud = sum(samples(edge) * rounds_of(cloud, edge, 2) for edge in edges) / 200
    assert_close(flame.run(condition(OneApart(**LOCAL))), cloud)
    with pytest.raises(ConfigError, match="`edge_of` names no edge"):
        flame.run(condition(OneApart(far=2)))
