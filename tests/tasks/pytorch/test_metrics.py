"""Losses and metrics don't depend on how samples are cut into batches."""

import numpy as np
import pytest
import torch
import torchmetrics
from sklearn import metrics
from torch import nn
from torch.nn import functional

import flame
from flame.cli.screens.run_progress import Plain
from flame.config.layers import Layer, Patch, stack
from flame.config.stop_rules import StopRules
from flame.cumulative_costs import PLAIN_NAMES
from flame.launch.run import RunJob
from flame.tasks.pytorch.evaluation import batch_loop
from flame.tasks.task import TaskWarning
from tests.refusals import assert_refused
from tests.tasks.pytorch.tasks import X, Y, condition, evaluate, first_model, learner, task, work

SEVENS = {"eval": {"batch_size": 7}}
IDS = (X.abs() * 9).long() % 4
TAGS = torch.where(X > 0.5, -100, IDS.flip(1))


def one_output():
    return nn.Linear(4, 1)


@pytest.mark.parametrize("y", [Y, Y.float(), Y.bool()[:, None]])
def test_one_logit(y):
    made = learner(task(y=y, model=one_output), **SEVENS)
    found, logits = evaluate(made), first_model(made)(X[40:])[:, 0]
    assert found.loss == pytest.approx(metrics.log_loss(Y[40:], logits.sigmoid()))
    assert found.score == metrics.accuracy_score(Y[40:], logits > 0)


def test_tokens_with_as_many_positions_as_classes():
    made = learner(task(IDS, TAGS, model=lambda: nn.Embedding(4, 4)), **SEVENS)
    found, logits, y = evaluate(made), first_model(made)(IDS[40:]), TAGS[40:]
    loss = float(functional.cross_entropy(logits.transpose(1, 2), y))
    assert (found.loss, found.metrics["perplexity"]) == pytest.approx((loss, np.exp(loss)))
    assert found.score == metrics.accuracy_score(y[y >= 0], logits.argmax(2)[y >= 0])


def test_a_regression_is_scored_by_r2_also_on_held_out_samples():
    y = X[:, :2] + 1000
    made = learner(task(y=y), eval={"batch_size": 3, "held_out": 0.5})
    for score, rows in [
        (evaluate(made).score, slice(40, 80)),
        (work(made).held_out, made.task.held_out("t1")),
    ]:
        pair = y[rows].double(), first_model(made)(X[rows]).double()
        assert score == pytest.approx(metrics.r2_score(*pair, multioutput="variance_weighted"))


def auc(outputs, y):
    return {"auc": metrics.roc_auc_score(y, outputs[:, 0])}


def test_torchmetrics_and_scikit_learn_agree():
    streamed = task(model=one_output, meters=lambda: {"auc": torchmetrics.AUROC("binary")})
    made = learner(task(model=one_output, metrics=auc), **SEVENS)
    assert evaluate(made).score == auc(first_model(made)(X[40:]), Y[40:])["auc"]
    assert evaluate(learner(streamed, **SEVENS)).score == pytest.approx(evaluate(made).score)


@pytest.mark.parametrize("chunk_bytes", [100, batch_loop.CHUNK_BYTES])
@pytest.mark.parametrize(
    "errors", [lambda outputs: outputs[:, 0].abs(), torch.abs, lambda outputs: outputs.tolist()]
)
def test_a_score_for_each_sample_counts_with_its_mean(monkeypatch, errors, chunk_bytes):
    monkeypatch.setattr(batch_loop, "CHUNK_BYTES", chunk_bytes)
    own = task(metrics=lambda outputs, y: {"error": errors(outputs), "one": 1})
    made = learner(own, eval={"batch_size": 7, "held_out": 0.5})
    found, model = evaluate(made), first_model(made)
    assert (made.task.facts.score, found.metrics["one"]) == ("error", 1)
    for score, rows in [
        (found.score, slice(40, 80)),
        (work(made).held_out, made.task.held_out("t1")),
    ]:
        assert score == pytest.approx(np.asarray(errors(model(X[rows]))).mean())


class Collected:
    def __init__(self, summary):
        self.summary = summary

    def reset(self):
        self.outputs = []

    def update(self, outputs, y):
        self.outputs.append(outputs)

    def compute(self):
        return self.summary(torch.cat(self.outputs))


@pytest.mark.parametrize("batch_size", [7, 40])
def test_a_meter_for_each_sample_counts_with_its_mean(batch_size):
    own = task(meters=lambda: {"error": Collected(lambda outputs: outputs[:, 0].abs())})
    made = learner(own, eval={"batch_size": batch_size})
    found, expected = evaluate(made), first_model(made)(X[40:])[:, 0].abs().mean()
    assert (made.task.facts.score, found.metrics) == ("error", {})
    assert found.score == pytest.approx(float(expected))


def test_a_meter_for_each_class_keeps_its_columns():
    made = learner(task(meters=lambda: {"sum": Collected(lambda outputs: outputs.sum(0))}))
    found, expected = evaluate(made), first_model(made)(X[40:]).sum(0).tolist()
    assert made.task.facts.score == "sum_0"
    assert [found.score, *found.metrics.values()] == pytest.approx(expected, abs=1e-5)


@pytest.mark.parametrize("label", [0, 1])
def test_a_score_for_some_samples_counts_with_its_mean(label):
    y = torch.where(torch.isin(torch.arange(len(Y)), torch.tensor([40, 79])), 0, Y)
    made = learner(task(y=y, metrics=lambda outputs, y: {"error": outputs[y == label, 0]}))
    expected = first_model(made)(X[40:])[y[40:] == label, 0].mean()
    assert evaluate(made).score == pytest.approx(float(expected))


@pytest.mark.parametrize("classes", [20, 40])  # as many as flame tries, and as the test set has
def test_a_value_for_each_class_keeps_its_columns(classes):
    made = learner(task(metrics=lambda outputs, y: {"share": np.arange(classes)}))
    found = evaluate(made)
    assert (made.task.facts.score, found.score, found.metrics["share_1"]) == ("share_0", 0, 1)


def test_large_outputs_come_in_chunks_only_for_means(monkeypatch):
    sizes = []

    def means(outputs, y):
        sizes.append(len(y))
        return {"labels": outputs[y >= 0].abs().mean(), "samples": outputs.abs().mean()}

    made = learner(task(IDS, TAGS, model=lambda: nn.Embedding(4, 5), metrics=means), **SEVENS)
    ranked = learner(task(model=one_output, metrics=auc), **SEVENS)
    whole, area = evaluate(made), evaluate(ranked)
    monkeypatch.setattr(batch_loop, "CHUNK_BYTES", 100)
    sizes.clear()
    assert evaluate(made).score == pytest.approx(whole.score)
    assert evaluate(made).metrics == pytest.approx(whole.metrics)
    assert max(sizes) == 7
    with pytest.warns(TaskWarning, match="isn't a mean"):
        assert evaluate(ranked) == area


@pytest.mark.slow
def test_batches_shrink_as_outputs_grow():
    made = learner(task(IDS, TAGS, model=lambda: nn.Embedding(4, 1 << 19))).task
    assert len(made.eval_batches(made.data.test()[0])[0]) == 4


@pytest.mark.slow
def test_metrics_keep_their_names_and_leave_those_of_flame(tmp_path):
    aside = {"eval": {"held_out": 0.2}}
    usual = flame.run(condition(task(metrics=lambda *_: {"dice": 0.5}), **aside), runs=tmp_path)
    taken = [name for name in usual.curve().columns if name not in ("dice", *PLAIN_NAMES)]
    own = {"dice": torch.tensor(0.5)} | dict.fromkeys(taken, np.float32(0.125))
    of = condition(task(metrics=lambda *_: own), **aside)
    with (tmp_path / "said").open("w") as said:
        curve = RunJob(of, runs=tmp_path).make(Plain(of.stop, said, 0)).curve()
    assert "dice 0.500" in (tmp_path / "said").read_text()
    assert curve["dice"][-1] == curve["held_out"][-1] == 0.5
    for name in taken:
        assert curve[f"task_{name}"][-1] == 0.125 != curve[name][-1]


@pytest.mark.parametrize(
    ("made", "says"),
    [
        (task(y=Y.float()), "don't match float32 labels"),
        (task(y=IDS[:, 0], model=one_output), "0 or 1"),
        (task(y=X[:, 0], model=one_output, loss=functional.mse_loss), "broadcasting"),
        (task(metrics=lambda *_: {"grade": "good"}), "`grade`"),
    ],
)
def test_what_would_give_a_wrong_number_is_refused(made, says):
    assert_refused(lambda: learner(made), says)


@pytest.mark.parametrize(("lower", "upper"), [("rounds", "commits"), ("commits", "rounds")])
def test_rounds_are_commits(lower, upper):
    merged = stack([Layer("a", {"stop": {lower: 1}})], [Patch.parse(f"stop.{upper}=2")])
    assert StopRules(**merged["stop"]) == StopRules(rounds=2) == StopRules(commits=2)
    with pytest.raises(ValueError, match="set only `rounds`"):
        StopRules(rounds=1, commits=2)


@pytest.mark.parametrize(
    ("loss", "score"), [(functional.mse_loss, "r2"), (nn.BCEWithLogitsLoss(), "accuracy")]
)
def test_the_loss_decides_what_zeros_and_ones_are(loss, score):
    assert learner(task(y=Y.float()[:, None], model=one_output, loss=loss)).facts.score == score


def test_a_batch_without_labels_keeps_its_other_terms():
    made = task(y=Y * 0 - 100, loss=lambda outputs, y: outputs.square().mean())
    assert work(learner(made)).norm > 0
    assert work(learner(task(y=Y * 0 - 100, loss=functional.cross_entropy))).loss == 0
