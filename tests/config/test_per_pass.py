"""Time that follows work."""

import pytest

import flame
from flame.core.computations import Work
from flame.errors import ConfigError
from flame.fleet.work_durations import profiles
from flame.runtime.compute.learner_setup import open_learner

PASS_S = 0.5


def condition(method, per_pass=None, **fields):
    delays = {"values": [PASS_S], "per_pass": per_pass or {}}
    sizes = {"clients": 3, "buffer_size": 3, "concurrency": 3, "commit": ["agg_goal"]}
    return flame.Condition(method=method, delays=delays, stop={"cycles": 2}, **sizes, **fields)


def probing(perturb, estimator="central_difference", **more):
    return {"type": "forward_gradient", "perturb": perturb, "estimator": estimator, **more}


class Counted:
    """An objective that adds up what is really computed, in forward passes of one sample."""

    def __init__(self, objective, samples, done):
        self.objective, self.samples, self.done = objective, samples, done

    def losses(self, theta):
        self.done.append(self.samples)
        return self.objective.losses(theta)

    def jvp(self, theta, probes):
        self.done.append(self.samples * len(probes) * 2.5)
        return self.objective.jvp(theta, probes)

    def gradient(self, theta, recompute=False):
        self.done.append(self.samples * (1 + 1.25 + recompute))
        return self.objective.gradient(theta)


@pytest.mark.slow
@pytest.mark.parametrize(
    "method",
    [
        probing("single", "forward_ad"),
        probing("guided", batch_size=4),
        probing({"type": "best_of", "probes": 7}),
        probing({"type": "split", "shares": 2, "of": "mean_of"}, "forward_ad"),
        {"type": "backprop", "checkpointed": True},
        {"type": "local_sgd", "epochs": 2, "batch_size": 7},
        {"type": "local_sgd", "steps": 3, "batch_size": 10_000},
        {"type": "local_sgd", "seconds": 5, "batch_size": 8},
        {"type": "scaffold", "control": "gradient"},
        {"type": "fedrep", "head": "*bias"},
        *("backprop", "fedsgd", "fedprox", "fednova", "feddyn", "qfedavg", "ditto", "fedasync"),
    ],
    ids=str,
)
def test_a_device_is_charged_for_what_the_method_computes(method, monkeypatch):
    given = condition(method, {"backward": 1.25, "jvp": 2.5}, eval={"every": 0})
    learner, done = open_learner(given), []
    plain = learner.task.objective
    monkeypatch.setattr(
        learner.task, "objective", lambda rows, **how: Counted(plain(rows, **how), len(rows), done)
    )
    learner.run(Work("t0", 0, 0, 0, dict(learner.facts.init)))
    charged = profiles(given, learner.facts.samples)["t0"].delay_ns / 1e9
    assert charged == pytest.approx(PASS_S * sum(done) / 8)


@pytest.mark.slow
@pytest.mark.parametrize("probes", [1, 10, 40])
def test_virtual_time_is_in_proportion_to_the_probes(probes, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    run = flame.run(condition(probing({"type": "mean_of", "probes": probes})))
    assert run.curve()["time_s"][-1] == pytest.approx(2 * (2 * probes * PASS_S))


def test_tokens_cost_time_in_training_and_in_evaluation():
    task = {"type": "text", "data": "r8", "tokens": 48}
    device = profiles(condition("backprop", {"tokens": 192}, task=task), {"t0": 80})["t0"]
    assert (device.delay_ns, device.pass_ns) == (375_000_000, 1_250_000_000)


class Unknown(flame.Method):
    def work(self, task, given):
        raise NotImplementedError


def test_work_that_cannot_be_counted_is_refused():
    with pytest.raises(ConfigError, match="unit_cost"):
        condition(Unknown())
    with pytest.raises(ConfigError, match="without `tokens`"):
        condition("backprop", {"tokens": 64})
