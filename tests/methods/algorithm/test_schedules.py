"""Algorithms and arriving data, together with stragglers and with selectors that look at time."""

import pytest

import flame
from flame.config.baselines import AlgorithmWarning
from flame.errors import ConfigError
from flame.tasks.task import TaskWarning
from tests.methods.algorithm.small import Small, condition

pytestmark = pytest.mark.slow


class LastIsSlow(flame.Algorithm):
    """Every client takes two steps, and those of the last one take ten times as long."""

    def send(self, server, client):
        return flame.Message(server.weights, steps=2, work=10 if client == 3 else 1)


def test_a_dropped_assignment_wastes_the_passes_of_its_own_steps():
    run = flame.run(condition(LastIsSlow(), 1, deadline_s=0.1))
    assert run.frame("trainer_round")["passes"].to_list() == [4] * 3
    assert run.frame("straggler").select("trainer", "passes").rows() == [("t3", 2)]


def penalties(run):
    """Return Oort's penalty of each client in each selection."""
    scores = run.frame("selection")["scores"].to_list()
    return [[round(score["penalty"], 6) for score in selection] for selection in scores]


@pytest.mark.warns("`select: oort` has nothing to choose")
def test_oort_judges_a_client_by_its_last_message():
    run = flame.run(condition(LastIsSlow(), 2, select="oort"))
    assert penalties(run)[1] == [1, 1, 1, 0.01]


@pytest.mark.warns("`select: oort` has nothing to choose")
def test_oort_judges_a_client_by_the_samples_that_have_arrived():
    """At first each has one sample and takes one step. Later they take 2, 4, 6 and 8 steps."""
    run = flame.run(condition(flame.FedAvg(), 2, select="oort", streaming={"full_after_s": 0.01}))
    assert penalties(run) == [[1, 1, 1, 1], [1, 1, round(4 / 9, 6), 0.25]]


def test_candidates_are_charged_for_the_samples_that_have_arrived():
    select, streaming = {"type": "power_of_choice", "candidates": 4}, {"full_after_s": 100}
    run = flame.run(condition(flame.FedAvg(), 1, buffer_size=2, select=select, streaming=streaming))
    assert run.frame("poll")["passes"][0] == 4


class SlowServer(flame.Algorithm):
    def combine(self, server, replies):
        super().combine(server, replies)
        server.state[f"begun {server.version}"] = server.time_s
        server.charge(seconds=1)


def test_a_busy_server_begins_to_combine_when_it_is_free():
    run = flame.run(condition(SlowServer(), 3, loop="async", buffer_size=1, concurrency=4))
    begun = [float(run.server_state()[f"begun {version}"]) for version in range(3)]
    assert begun == pytest.approx([0.02, 1.02, 2.02])


@pytest.mark.filterwarnings("error:with `streaming` a batch")
def test_streaming_that_may_give_batch_norm_one_sample_gets_a_warning():
    settings = {"task": Small(norm=True), "streaming": {"full_after_s": 0.2, "at_start": 0.1}}
    with pytest.warns(TaskWarning, match="with `streaming` a batch may have only one sample"):
        flame.run(condition(flame.FedAvg(), 1, **settings))
    assert flame.run(condition(flame.FedAvg(drop_last=True), **settings)).verdict == "COMPLETED"


def test_over_selection_that_a_selector_ignores_gets_a_warning():
    select = {"type": "poisson", "rate": 0.5}
    with pytest.warns(AlgorithmWarning, match="`over_select` has no effect"):
        flame.run(condition(flame.FedAvg(), 1, buffer_size=2, over_select=2, select=select))


def test_an_algorithm_runs_in_the_schedule_of_a_baseline():
    fedbuff = {"baseline": "fedbuff", "buffer_size": 3, "concurrency": 2}
    with pytest.raises(ConfigError, match="down: always_full"):
        condition(LastIsSlow(), **fedbuff, payload={"down": "once_per_version"})
    run = flame.run(condition(LastIsSlow(), **fedbuff))  # `send` replaces the baseline's rule
    assert run.frame("agg_round").select("goal", "concurrency").rows() == [(3, 2)] * 3
