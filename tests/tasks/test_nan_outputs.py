"""A score of NaN outputs is no result. One beside a loss that isn't finite is."""

import shutil
from math import inf, isnan, nan

import numpy as np
import pytest
import torch
from matplotlib.figure import Figure
from torch.nn.functional import cross_entropy

import flame
from flame.core.computations import Evaluate
from flame.launch import final_evaluation, lifecycle
from flame.migrations.end_reasons import comparable_reason
from flame.runtime.compute.learner_setup import open_learner
from flame.store.rundir import RunDir
from flame.tasks.pytorch.evaluation.batch_loop import _are_nan
from flame.vectors import tensor, vector
from parity.invariants.laws import check_run
from tests.launch.interrupted import books
from tests.methods.algorithm.small import Small, X, Y, assert_lawful, condition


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


class Unscaled(Small):
    """The first client's features are far too large."""

    def train(self):
        return torch.cat([X[:20] * 1e12, X[20:200]]), Y[:200]


class Alone(flame.Algorithm):
    """The clients send nothing, and multiply their weights."""

    factor: float = 1.0

    @property
    def has_personal_models(self):
        return True

    def fit(self, client):
        super().fit(client)
        client.load({name: each * self.factor for name, each in client.weights().items()})
        return {"steps": torch.tensor(1)}

    def combine(self, server, replies):
        pass


class Unscorable(Small):
    def metrics(self, outputs, y):
        return {"auc": nan if len(y) < 5 else 0.5}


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
def test_a_kept_run_whose_last_model_proves_diverged_is_made_again(tmp_path, monkeypatch):
    asked = normed(Negative(), 3, eval={"every": 2})
    with monkeypatch.context() as as_in_0_13:
        as_in_0_13.setattr(lifecycle, "score_last_model", lambda *_: None)
        old = flame.run(asked, runs=tmp_path)
    assert old.verdict == "COMPLETED"
    monkeypatch.setattr(final_evaluation, "write_final", write_unless_in(old.path))
    new, kept = (flame.run(asked, runs=tmp_path, resume=True) for _ in range(2))
    assert (new.verdict, kept.path) == ("DIVERGED", new.path)
    assert "Negative: 1 of 1 DIVERGED" in flame.open_runs(tmp_path).table().notes


def write_unless_in(read_only, write=final_evaluation.write_final):
    def write_final(path, *more):
        if path == read_only:
            raise PermissionError
        write(path, *more)

    return write_final


@pytest.mark.slow
@pytest.mark.parametrize("before", ["compact", "free_disk"])
@pytest.mark.parametrize(
    "more",
    [{"eval": {"every": 2}}, {"loop": "async", "buffer_size": 2, "concurrency": 4}],
    ids=["launcher", "async"],
)
def test_a_kill_at_the_end_keeps_the_verdict(before, more, tmp_path, monkeypatch):
    asked, go_on = normed(Negative(), 3, **more), getattr(lifecycle, before)

    def copy_first(*given, **options):
        held = shutil.ignore_patterns("launcher.json", "lock")
        shutil.copytree(tmp_path / "whole", tmp_path / "killed", ignore=held)
        return go_on(*given, **options)

    with monkeypatch.context() as patch:
        patch.setattr(lifecycle, before, copy_first)
        whole = flame.run(asked, runs=tmp_path / "whole")
    resumed = flame.run(asked, runs=tmp_path / "killed", resume=True)
    assert (resumed.verdict, resumed.reason) == ("DIVERGED", whole.reason)
    assert books(resumed.path)[0] == books(whole.path)[0]


@pytest.mark.slow
def test_a_loss_that_is_not_finite_leaves_a_gap_in_its_curve(tmp_path):
    run = flame.run(condition(LosesLoss(), 4), runs=tmp_path)
    flame.open_runs(run.path).plot(x="rounds", y="loss", ax=(axes := Figure().subplots()))
    line, alone = axes.lines
    assert np.isnan(line.get_ydata()).tolist() == [False, True, False, False]
    assert alone.get_xdata().tolist() == [1]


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
    learner = open_learner(flame.Condition(task="toy", stop={"rounds": 1}))
    theta = np.full_like(vector(learner.facts.init["theta"]), nan)
    assert isnan(learner.run(Evaluate(1, {"theta": tensor(theta)})).score)
    assert isnan(learner.task.score_rows(np.arange(4), {"theta": theta}))


@pytest.mark.slow
@pytest.mark.filterwarnings("error::RuntimeWarning")
@pytest.mark.parametrize("up", ["full", "int8", {"type": "top_k", "share": 0.5}])
def test_personal_models_that_diverge_alone_end_the_run(up, tmp_path):
    def run(mu):
        method = {"type": "ditto", "mu": mu, "lr": 0.1, "steps": 40}
        asked = condition(method, 3, task=Small(), eval={"held_out": 0.2}, payload={"up": up})
        return flame.run(asked, runs=tmp_path)

    assert run(1).verdict == "COMPLETED"
    assert run(1e4).verdict == "DIVERGED"


class Deeper(Small):
    """Its last layer adds infinities of both signs. An overflow alone gives NaN only where the
    processor rounds each product before it adds.
    """

    def model(self):
        first = super().model()
        classes = first[-1].out_features
        return torch.nn.Sequential(first, torch.nn.Linear(classes, 8), torch.nn.Linear(8, classes))


def personal(method, **more):
    return condition(method, eval={"held_out": 0.2}, **more)


@pytest.mark.slow
@pytest.mark.filterwarnings("error::RuntimeWarning")
@pytest.mark.parametrize(
    "method",
    [
        {"type": "local_only", "lr": 1e8, "steps": 5},
        {"type": "fedrep", "lr": 1e8, "steps": 5},
        {"type": "fedbn", "lr": 1e8, "steps": 5},
        Alone(factor=1e300),
        Alone(factor=1e30),  # only the outputs overflow
    ],
)
def test_any_personal_models_that_diverge_end_the_run(method, tmp_path):
    task = Small(norm=method == {"type": "fedbn", "lr": 1e8, "steps": 5})
    task = Deeper() if isinstance(method, Alone) else task
    run = flame.run(personal(method, task=task), runs=tmp_path)
    assert run.verdict == "DIVERGED"
    assert_lawful(run)


@pytest.mark.slow
@pytest.mark.filterwarnings("error::RuntimeWarning")
def test_numpy_does_not_warn_of_a_job_that_diverges(tmp_path):
    method = {"type": "ditto", "mu": 1e4, "lr": 0.1, "steps": 200}
    assert flame.run(personal(method, task="toy"), runs=tmp_path).verdict == "DIVERGED"


@pytest.mark.slow
def test_a_personal_model_that_its_metric_cannot_score_has_not_diverged(tmp_path):
    run = flame.run(personal("local_only", task=Unscorable()), runs=tmp_path)
    assert run.frame("trainer_round")["held_out"].null_count() == 3
    assert (run.verdict, run.frame("accepted")["accepted"].all()) == ("COMPLETED", True)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["fedavg", "local_only"])
def test_a_run_that_needs_a_diverging_client_names_it(name, tmp_path):
    run = flame.run(personal({"type": name, "lr": 0.1, "steps": 5}, task=Unscaled()), runs=tmp_path)
    assert run.verdict == "STARVED"
    assert "; the last update of t0 wasn't finite" in run.reason.splitlines()[0]
    assert "finite" not in comparable_reason(run.reason)  # as in the runs of earlier releases


@pytest.mark.slow
@pytest.mark.parametrize("name", ["local_only", "ditto"])
def test_both_worlds_reject_the_one_client_that_diverges(name, tmp_path):
    asked = personal({"type": name, "lr": 0.1, "steps": 5}, task=Unscaled(), buffer_size=2)
    pair = flame.pair(asked, runs=tmp_path, wait=False)
    assert pair.verdict == "EQUAL"
    for run in (pair.real, pair.sim):
        accepted = run.frame("accepted").group_by("trainer").agg("accepted").rows()
        assert {(client == "t0", each) for client, its in accepted for each in its} == {
            (True, False),
            (False, True),
        }
        assert_lawful(run)
