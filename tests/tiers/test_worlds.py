"""Each example for real, killed and resumed, extended, and among other settings."""

import warnings

import pytest

import flame
from bench.faults.swarm.conservation import broken_balances
from bench.faults.swarm.values import WATTS
from flame.examples.algorithms.handwriting import Digits
from flame.examples.tiers.hierarchy import Hierarchy
from flame.examples.tiers.split_learning import SplitLearning
from flame.launch.progress_ui import Ui
from flame.launch.resumption.resume_command import resume_run
from flame.launch.run import resume
from tests.launch.interrupted import cut_short
from tests.methods.algorithm.small import assert_lawful, digests
from tests.tiers.drawn import EXAMPLES, digits, drawn

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("error::UserWarning")]
NAMES = [name for name in EXAMPLES if name not in ("secure", "secure on unequal links")]


def results(run):
    costs = run.curve()["time", "energy", "traffic", "uplink", "downlink", "score"]
    return digests(run), costs.rows()


@pytest.mark.real
@pytest.mark.parametrize("name", NAMES)
def test_a_pair_is_equal(name):
    pair = flame.pair(drawn(name, 1)[0], workers=1, wait=False)
    assert pair.verdict == "EQUAL", pair.explain()
    assert results(pair.real) == results(pair.sim)
    assert pair.real.frame("comm")["message_bytes"].max() < 20_000
    assert_lawful(pair.real)


@pytest.mark.parametrize("name", NAMES)
def test_a_killed_and_an_extended_run_are_the_whole_one(name, tmp_path):
    condition, world = drawn(name, 1)[0], flame.World(checkpoint=1)
    whole, rounds = flame.run(condition), condition.stop.rounds
    assert_lawful(whole)
    for more in (0, 7):
        cut = cut_short(condition, world, tmp_path / "cut", 2 * len(whole.frame("dispatch")) + more)
        assert results(resume(cut, condition, world)) == results(whole)
    short = flame.run(drawn(name, 1, stop={"rounds": rounds // 2})[0], runs=tmp_path / "short")
    extended = resume_run(short.path, lambda condition: Ui(), print, [f"stop.rounds={rounds}"])
    assert results(extended) == results(whole)


ABSENT = {"clients": 12, "delays": {"values": [50, 90, 300]}, "availability": {"trace": "syn_50"}}
CROSSED = {
    "a leave": {"population": {"leaves": {"t3": 0.1}}},
    "half leave": {"population": {"leaves": {"t1": 0.1, "t3": 0.3, "t5": 0.45}}},
    "a join": {"population": {"joins": {"t3": 0.3}}},
    "half join": {"population": {"joins": {"t1": 0.3, "t3": 0.3, "t5": 0.6}}},
    "all join": {"population": {"joins": {f"t{number}": 1 + number for number in range(6)}}},
    "absences": ABSENT,
    "known absences": ABSENT | {"awareness": "oracular"},
    "dropouts": ABSENT | {"dropouts": "drop"},
    "freed slots": ABSENT | {"dropouts": "free", "awareness": "notified"},
    "few slots": {"concurrency": 2},
    "faults": {"faults": {"lost": 0.2, "late": 0.3, "late_s": 0.5, "doubled": 0.2}},
    "held out": {"eval": {"held_out": 0.2}},
}
METHODS = {
    "edges": Hierarchy(steps=1),
    "asynchronous edges": Hierarchy(steps=1, cloud_waits=False),
    "split": SplitLearning(exchanges=2, server_s=0.01),
}


@pytest.mark.parametrize("crossed", CROSSED)
@pytest.mark.parametrize("method", METHODS)
def test_edges_and_split_learning_go_on(method, crossed):
    settings = {"system_model": {"watts": WATTS}, "clients_per_round": 4, "stop": {"rounds": 5}}
    run = flame.run(digits(method=METHODS[method], **settings | CROSSED[crossed]))
    assert (run.verdict, run.commits) == ("COMPLETED", 5), run.reason
    assert [*broken_balances(run)] == []
    assert_lawful(run)


class Personal(Hierarchy):
    personal = True


@pytest.mark.warns("rough")
def test_edges_run_with_personal_models_on_hardware():
    settings = {"clients": 6, "hardware": "phones", "eval": {"held_out": 0.2}}
    method = Personal(steps=1)
    run = flame.run(flame.Condition(task=Digits(), method=method, stop={"rounds": 2}, **settings))
    assert run.curve()["held_out"].count() == 2
    assert [*broken_balances(run)] == []


def test_edges_are_tuned():
    arms, grid = [Hierarchy(steps=5)], {"method.lr": [1e-4, 0.3]}
    settings = {"task": Digits(), "clients": 4, "stop": {"rounds": 2}}
    with warnings.catch_warnings(record=True):  # the winner lies at an end of the grid
        warnings.simplefilter("always")
        results = flame.experiment(arms, seeds=[1], tune={"grid": grid}, **settings)
    assert results.table(metrics=["score"]).frame["score_mean"][0] > 0.4


def test_a_rate_sees_the_staleness_of_a_clients_job():
    run = flame.run(digits(method=METHODS["asynchronous edges"], rate="fedbuff"))
    accepted = run.frame("accepted").join(run.frame("dispatch"), "id")
    missed = accepted["model_version"] - accepted["model_version_right"]
    assert accepted["staleness"].to_list() == missed.to_list()
    assert missed.max() > 0


def test_uploads_and_the_servers_cycles_count_all_that_a_round_has_had():
    run = flame.run(digits(method=METHODS["edges"]))
    assert run.curve()["uploads"].to_list() == [12, 24, 36]
    means, answers = 2, 2  # of the edges, and to them after each round
    assert run.cycles == 3 * (means + 1) + 2 * answers


def test_edges_take_the_median_of_their_own_replies():
    run = flame.run(digits(method=METHODS["asynchronous edges"], aggregate="median"))
    mean = flame.run(digits(method=METHODS["asynchronous edges"]))
    assert run.curve()["loss"][-1] != mean.curve()["loss"][-1]
    assert run.curve()["uploads"].to_list() == mean.curve()["uploads"].to_list()
    with pytest.warns(UserWarning, match="averages too few replies for `aggregate: krum`"):
        flame.run(digits(method=METHODS["edges"], clients_per_round=6, aggregate="krum"))


def test_a_rate_is_checked_against_the_replies_that_still_wait():
    delays = {"values": [0.1, 0.2, 0.13, 0.5, 0.31]}
    settings = {"clients": 6, "clients_per_round": 6, "delays": delays, "stop": {"rounds": 2}}
    method = Hierarchy(steps=2, edges=3)
    assert_lawful(
        flame.run(flame.Condition(task=Digits(), method=method, rate="grad_aware", **settings))
    )
