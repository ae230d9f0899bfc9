"""Probes have the same bits, whichever thread draws them, and whenever."""

from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pytest
import torch

import flame
from flame.core.computations import Work
from flame.methods.forward_gradient.perturb import random_directions
from flame.runtime.compute import probe_prefetch
from flame.runtime.compute.executors import Inline
from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import Layout, tensor


@pytest.fixture(autouse=True)
def with_threads(monkeypatch):
    monkeypatch.setattr(probe_prefetch, "usable_cores", lambda: 3)
    monkeypatch.setattr(probe_prefetch, "MANY_DRAWS", 1)


def test_probes_are_the_values_of_numpy():
    def generator(index):
        return np.random.Generator(np.random.Philox(key=7, counter=[0, 0, 0, index]))

    normal = np.array([generator(index).standard_normal(1001) for index in range(5)])
    right = {
        "gaussian": normal,
        "sphere": [each * np.sqrt(1001 / np.add.reduce(each * each)) for each in normal],
        "rademacher": [generator(index).integers(0, 2, 1001) * 2.0 - 1 for index in range(5)],
    }
    for name, values in right.items():
        assert np.array_equal(random_directions.directions(7, 5, 1001, name), values)


def test_a_single_probe_has_the_same_quantiles():
    right = random_directions.directions(7, 5, 1001, "gaussian16")
    assert np.array_equal(random_directions.direction(7, 3, 1001, "gaussian16"), right[3])


@pytest.mark.parametrize("perturb", ["best_of", "guided", {"type": "split", "shares": 2}])
def test_jobs_whose_probes_were_drawn_ahead_have_the_same_results(perturb, monkeypatch):
    method = {"type": "forward_gradient", "perturb": perturb}
    learner = open_learner(
        flame.Condition(task="toy", method=method, clients=10, stop={"cycles": 1})
    )
    towards = np.linspace(-1, 1, learner.facts.layout.size).astype(learner.facts.layout.dtype)
    given = {**learner.facts.init, "u": tensor(towards)}
    works = [Work("t1", 1, 1, seed, given) for seed in range(6)]
    right, begun, begin = [*map(learner.run, works)], [], learner.ahead._begin
    monkeypatch.setattr(learner.ahead, "_begin", lambda work: begun.append(work) or begin(work))
    executor = Inline(learner)
    tickets = [*map(executor.submit, works)]
    assert [each.wait().result for each in tickets] == right
    assert begun == works
    assert not learner.ahead._begun


def expecting_one_job():
    ahead = probe_prefetch.ProbesAhead(flame.ForwardGradient(), Layout(("theta",), ((9,),)))
    ahead.expect([work := Work("t1", 1, 1, 0, {})])
    return ahead, work


def test_a_job_draws_for_itself_once_the_threads_have_ended(monkeypatch):
    (ended := ThreadPoolExecutor(1)).shutdown()
    monkeypatch.setattr(probe_prefetch, "_threads", lambda process: ended)
    ahead, work = expecting_one_job()
    assert ahead.take(work) is None


def test_a_caller_that_flushes_denormals_draws_alone():
    if not torch.set_flush_denormal(True):
        pytest.skip("this processor can't flush denormal numbers")
    try:
        assert not expecting_one_job()[0]._begun
    finally:
        torch.set_flush_denormal(False)
    assert expecting_one_job()[0]._begun


def test_a_users_draw_stays_in_its_job():
    class Own(flame.methods.forward_gradient.perturb.MeanOf): ...

    layout = flame.vectors.Layout(("theta",), ((9,),))
    assert probe_prefetch._plain_draw(flame.ForwardGradient(), layout)
    own = flame.ForwardGradient().model_copy(update={"perturb": Own()})
    assert probe_prefetch._plain_draw(own, layout) is None
