"""A score of NaN outputs is no result. One beside a loss that isn't finite is."""

from math import inf, isnan, nan

import numpy as np
import pytest
import torch
from torch.nn.functional import cross_entropy

import flame
from flame.core.compute import Evaluate
from flame.runtime.compute.learner import Learner
from flame.store.rundir import RunDir
from flame.tasks.pytorch.evaluation.in_batches import _are_nan
from flame.vectors import tensor, vector
from parity.invariants.check import check_run
from tests.methods.algorithm.small import Small, condition


class Negative(flame.Algorithm):
    """The variance of batch norm is negative after one round; 0 is the start."""

    after: int = 3

    def start(self, server):
        if not self.after:
            server.weights["1.running_var"].fill_(-1)

    def combine(self, server, replies):
        super().combine(server, replies)
        server.weights["1.running_var"].fill_(-1 if server.version + 1 == self.after else 1)


class OwnScore(Negative):
    def evaluate(self, server):
        return {"score": server.score({"1.running_var": torch.ones(16)})}


class Hiding(Small):
    def loss(self, outputs, y):
        return cross_entropy(outputs, y).nan_to_num()


class LosesLoss(flame.Algorithm):
    def evaluate(self, server):
        return {"loss": inf} if server.version == 2 else {}


def normed(method, rounds=4, **more):
    return condition(method, rounds, **{"task": Small(norm=True)} | more)


@pytest.mark.slow
@pytest.mark.parametrize("task", [Small, Hiding])
def test_nan_outputs_have_no_score_and_end_the_run(task, tmp_path):
    measures = {"held_out": 0.2, "validation": 0.2, "train_set": True}
    run = flame.run(normed(Negative(), task=task(norm=True), eval=measures), runs=tmp_path)
    assert (run.verdict, run.commits) == ("DIVERGED", 3)
    assert "NaN after round 3" in run.reason
    names = ["score", "loss", "mcc", "held_out", "validation_score", "train_set_score"]
    before, last = run.curve().select(names).rows()[-2:]
    assert None not in before
    assert set(last) == {None}


@pytest.mark.slow
def test_a_last_model_that_only_the_launcher_scores_diverges_too(tmp_path):
    run = flame.run(normed(Negative(), 3, eval={"every": 2}), runs=tmp_path)
    assert (run.verdict, run.curve()["score"][-1]) == ("DIVERGED", None)
    assert not [each for each in check_run(RunDir(run.path)) if each.holds is False]


@pytest.mark.slow
@pytest.mark.parametrize("method", [Negative(after=0), OwnScore(), LosesLoss()])
def test_a_run_whose_scores_are_right_completes(method, tmp_path):
    run = flame.run(normed(method, eval={"initial": True}), runs=tmp_path)
    assert (run.verdict, run.curve()["score"][1:].null_count()) == ("COMPLETED", 0)


@pytest.mark.slow
@pytest.mark.parametrize("method", [Negative(), Negative(after=1), LosesLoss()])
def test_both_worlds_agree_on_what_is_not_finite(method, tmp_path):
    assert flame.pair(normed(method), runs=tmp_path, wait=False).verdict == "EQUAL"


@pytest.mark.parametrize(
    ("outputs", "loss", "is_lost"),
    [
        (torch.tensor([[0, 1], [nan, nan]]), nan, True),
        (torch.tensor([[nan, nan]]), 0.0, True),
        (torch.tensor([[0, 1], [nan, nan]]), 0.5, False),  # padding
        (torch.tensor([[0, -inf]]), inf, False),
        (torch.tensor([[inf, -inf]]), nan, False),
        (torch.tensor([[6e4, 6e4], [-6e4, -6e4]]).half(), nan, False),
        ({"loss": torch.tensor(nan), "logits": torch.ones(1, 2)}, nan, False),
        (torch.ones(0, 4), 0.5, False),
    ],
)
def test_only_nan_that_counts_spoils_a_score(outputs, loss, is_lost):
    assert _are_nan(outputs, loss) == is_lost


def test_nan_weights_of_a_task_without_a_module_have_no_score():
    learner = Learner(flame.Condition(task="toy", stop={"rounds": 1}))
    theta = np.full_like(vector(learner.facts.init["theta"]), nan)
    assert isnan(learner.run(Evaluate(1, {"theta": tensor(theta)})).score)
    assert isnan(learner.task.score_rows(np.arange(4), {"theta": theta}))


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::RuntimeWarning")
@pytest.mark.parametrize("up", ["full", "int8", {"type": "top_k", "share": 0.5}])
def test_personal_models_that_diverge_alone_end_the_run(up, tmp_path):
    def run(mu):
        method = {"type": "ditto", "mu": mu, "lr": 0.1, "steps": 40}
        asked = condition(method, 3, task=Small(), eval={"held_out": 0.2}, payload={"up": up})
        return flame.run(asked, runs=tmp_path)

    assert run(1).verdict == "COMPLETED"
    assert run(1e4).verdict == "DIVERGED"
