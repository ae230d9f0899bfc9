"""Epsilon is never less than what a run has spent, and a target means what it says."""

from math import log
from shutil import copyfile

import numpy as np
import pytest
from opacus.accountants import RDPAccountant
from safetensors.numpy import load_file, save_file
from scipy.stats import binom, norm

import flame
from flame.config.checks.privacy import commit_divergence
from flame.core.events import PeerChange
from flame.errors import ConfigError
from flame.policies.aggregate.dp import ORDERS, renyi_divergence
from flame.runtime.replay import replay
from tests.policies.planned import epsilon

FOUR = {"trainers": 4, "goal": 4, "concurrency": 4, "stop": {"commits": 3}}
NOISY = {"type": "dp", "noise_multiplier": 5}
POISSON = {"select": {"type": "poisson", "rate": 0.1}, "trainers": 20, "stop": {"commits": 30}}


@pytest.fixture(autouse=True)
def _in_a_new_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def private(**changes):
    return flame.Condition(**FOUR | {"method": "local_sgd", "aggregate": NOISY} | changes)


def weights(run):
    named = load_file(run.path / "model.safetensors")
    return np.concatenate([named[name].ravel() for name in sorted(named)])


def spent(run):
    return run.frame("agg_round")["epsilon"].last()


def by_opacus(history):
    accountant = RDPAccountant()
    accountant.history = history
    return accountant.get_epsilon(1e-5)


def are_unrelated(one, two):
    return abs(np.corrcoef(one, two)[0, 1]) < 0.5


@pytest.mark.slow_except("3")
@pytest.mark.parametrize("order", [2, 3, 5])
def test_the_bound_holds_for_cohorts_that_are_never_empty(order):
    """By integration: nine others send -1 along one axis, and this trainer 1 along another."""
    rate, axis = 0.1, np.linspace(-20, 20, 801)
    others = [binom.pmf(count, 9, rate) * norm.pdf(axis + count) for count in range(10)]
    inside, outside = rate * sum(others), (1 - rate) * sum(others[1:])
    with_it = np.outer(inside, norm.pdf(axis - 1)) + np.outer(outside, norm.pdf(axis))
    without = np.outer(inside + outside, norm.pdf(axis))
    true = log(np.average((with_it / without) ** order, weights=without)) / (order - 1)
    bound = commit_divergence(private(**POISSON, aggregate="dp"), 10)[ORDERS.index(order)]
    by_mean_chance = renyi_divergence(rate / (1 - 0.9**10), 1.0)[ORDERS.index(order)]
    assert by_mean_chance < true <= bound


@pytest.mark.slow
def test_with_large_cohorts_epsilon_is_that_of_opacus():
    what = private(**POISSON | {"trainers": 1000}, aggregate="dp")
    assert epsilon(what, 100) == pytest.approx(by_opacus([(1.0, 0.1, 100)]))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changes", "lost"),
    [
        ({"availability": {"trace": "syn_50"}, "awareness": "oracular"}, 0),
        ({"population": {"joins": {f"t{number}": 9999 for number in range(10, 20)}}}, 0),
        ({}, 10),
    ],
    ids=["away", "late", "lost"],
)
def test_fewer_trainers_spend_more(changes, lost):
    gone = [PeerChange(0, f"t{10 + number}", False, "killed") for number in range(lost)]
    run = flame.run(private(**POISSON, **changes), flame.World(unplanned=gone))
    among = run.frame("selection").unique("cycle", keep="first")["eligible"]
    assert spent(run) >= by_opacus([(5, min(1, 0.1 / (1 - 0.9**count)), 1) for count in among])
    assert epsilon(private(**POISSON), 30) < spent(run) < by_opacus([(5, 1.0, 30)])


@pytest.mark.slow
def test_a_continued_run_draws_new_noise_and_adds_to_the_account():
    first = flame.run(private())  # the toy starts at zero
    copyfile(first.path / "model.safetensors", "copy")
    second = flame.run(private(start_from="copy", aggregate=NOISY | {"noise_multiplier": 4}))
    assert are_unrelated(weights(first), weights(second) - weights(first))
    third = flame.run(private(start_from=str(second.path / "model.safetensors")))
    assert spent(third) == pytest.approx(by_opacus([(5, 1.0, 6), (4, 1.0, 3)]))
    assert [node for node in replay(third.path) if node.difference or node.skipped] == []


@pytest.mark.slow
def test_a_model_file_without_an_account_is_counted_by_its_run():
    file = flame.run(private()).path / "model.safetensors"
    save_file(load_file(file), file)
    assert spent(flame.run(private(start_from=str(file)))) == pytest.approx(epsilon(private(), 6))


@pytest.mark.slow
@pytest.mark.real
def test_a_secret_decides_the_noise_and_is_stored_nowhere(tmp_path):
    secret, rule = b"0123456789 known to the server", NOISY | {"secret_file": "secret"}
    with pytest.raises(ConfigError, match="secret_file"):
        flame.run(private(aggregate=rule))
    (tmp_path / "secret").write_bytes(secret)
    pair = flame.pair(private(aggregate=rule), wait=False)
    assert pair.verdict == "EQUAL"
    files = [path for path in (tmp_path / "runs").rglob("*") if path.is_file()]
    assert [path for path in files if secret in path.read_bytes()] == []
    retried = flame.run(private(aggregate=rule, method=flame.LocalSgd(lr=0.123)))
    (tmp_path / "secret").write_bytes(secret[::-1])
    for other in (retried, flame.run(private(aggregate=rule)), flame.run(private())):
        assert are_unrelated(weights(pair.sim), weights(other))


def aiming_at(metric):
    stop = {"commits": 8, "target": {"metric": metric, "at_least": 0.01}}
    return private(aggregate="mean", stop=stop)


@pytest.mark.slow
@pytest.mark.parametrize("metric", [None, "accuracy", "score", "loss"])
def test_a_target_is_met_by_any_name_of_its_metric(metric):
    run = flame.run(aiming_at(metric))
    assert (run.verdict, run.commits) == ("CONVERGED", 3)
    assert [node for node in replay(run.path) if node.difference] == []


def test_an_unknown_metric_is_refused_before_the_run(tmp_path):
    with pytest.raises(ConfigError, match=r"(?s)unknown metric `acuracy`.*`accuracy`"):
        flame.run(aiming_at("acuracy"))
    assert list(tmp_path.iterdir()) == []
