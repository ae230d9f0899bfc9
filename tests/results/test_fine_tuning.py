"""`fine_tune` and `eval.unseen`: their scores, their refusals, and that training ignores them."""

from copy import deepcopy
from pathlib import Path

import numpy as np
import pytest
import torch
from typer.testing import CliRunner

import flame
from flame.cli.entry import app
from flame.methods.method import Given
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.compute.task_setting import owners_of
from flame.vectors import vector
from tests.methods.personal_loops import (
    CLIENTS,
    LOCAL,
    Sites,
    data,
    distance,
    fit,
    servers_model,
    simulate,
    trained,
)
from tests.policies.skew import largest_share
from tests.refusals import assert_refused

UNSEEN = {"unseen": 2, "per_client": True}
TUNING = {"epochs": 3, "lr": 0.2}
TOY = {"task": "toy", "clients": 4, "stop": {"rounds": 3}, "eval": {"held_out": 0.25}}


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.slow_except("fedavg-head")
@pytest.mark.parametrize(
    ("baseline", "prefix"), [("fedavg", ""), ("fedavg", "head"), ("fedper", ""), ("fedper", "head")]
)
def test_the_scores_are_those_of_a_plain_loop(baseline, prefix):
    method = LOCAL | {"optimizer": {"type": "SGD", "momentum": 0.5}}
    settings = {"task": Sites(has_norm=True), "method": method}
    run = simulate(baseline, **settings, fine_tune=TUNING | {"only": f"{prefix}*"}, eval=UNSEEN)
    shared = servers_model(run, baseline)
    starts = [shared if baseline == "fedavg" else run.model(client=c) for c in range(CLIENTS)]
    scores = [
        fit(trained(start, *data(c), 3, prefix, lr=0.2, momentum=0.5), c)
        for c, start in enumerate([*starts, shared, shared])
    ]
    expected = {
        "held_out": np.mean(scores[:CLIENTS]),
        "held_out_worst": min(scores[:CLIENTS]),
        "unseen": np.mean(scores[CLIENTS:]),
        "unseen_worst": min(scores[CLIENTS:]),
        "unseen_by_sample": np.average(scores[CLIENTS:], weights=[16, 17]),
        "unseen_before": np.mean([fit(shared, c) for c in (4, 5)]),
    }
    if baseline == "fedavg":
        expected["held_out_before"] = np.mean([fit(shared, c) for c in range(CLIENTS)])
    gap = max(abs(run.curve()[name][-1] - value) for name, value in expected.items())
    print(f"{baseline}, only {prefix}*: {gap:.0e}")
    assert gap < 1e-12


def test_clipping_counts_only_the_tensors_that_train():
    method = LOCAL | {"max_grad_norm": 0.1}
    run = simulate("fedavg", method=method, fine_tune={"only": "head.*"}, stop={"rounds": 1})
    scores = []
    for client in range(CLIENTS):
        model, (x, y) = deepcopy(run.model()), data(client)
        model.body.requires_grad_(False)
        torch.nn.functional.cross_entropy(model(x), y).backward()
        torch.nn.utils.clip_grad_norm_(model.parameters(), 0.1)
        torch.optim.SGD(model.parameters(), LOCAL["lr"]).step()
        scores.append(fit(model, client))
    assert run.curve()["held_out"][-1] == pytest.approx(np.mean(scores), abs=1e-12)


@pytest.mark.parametrize("task", ["toy", Sites()], ids=["vectors", "module"])
def test_a_clipped_step_of_a_part_has_the_whole_length(task):
    method = flame.FedAvg(lr=1, steps=1, max_grad_norm=1e-3)
    opened = open_learner(
        flame.Condition(**TOY | {"task": task, "method": method, "eval": {}})
    ).task
    layout, theta = opened.facts.layout, vector(opened.facts.init["theta"])
    given = Given("t0", 0, 0, 0, theta, {}, {})
    batches = method.batches(opened, given)
    step, _ = method.optimize(batches, layout, given, theta, moving=layout.names[-1:])
    assert np.linalg.norm(step.sent["delta"]) == pytest.approx(1e-3, rel=1e-3)


class Diverging(Sites):
    """All clients have a batch of 18, and only t2 has one of 45."""

    def loss(self, outputs, y):
        losses = torch.nn.functional.cross_entropy(outputs, y, reduction="none")
        return losses * (torch.inf if len(y) in (18, 45) else 1)


@pytest.mark.slow_except("ditto-8")
@pytest.mark.parametrize("size", [8, 18])
@pytest.mark.parametrize("baseline", ["fedavg", "ditto", "apfl", "fedbuff"])
def test_training_and_the_servers_scores_stay_as_they_are_even_if_a_copy_diverges(baseline, size):
    settings = {"task": Diverging(has_norm=True, dropout=0.3), "method": {"batch_size": 8}}
    settings |= {"buffer_size": 2, "concurrency": 3 if baseline == "fedbuff" else 2}
    without = simulate(baseline, **settings)
    run = simulate(baseline, **settings, fine_tune={"batch_size": size}, eval={"unseen": 1})
    kept = ["score", "loss", "time", "uplink"]
    assert run.curve()[kept].equals(without.curve()[kept])
    assert distance(*(servers_model(each, baseline).state_dict() for each in (run, without))) == 0
    assert run.curve()["unseen"].count() == (3 if size == 8 else 0)
    assert run.curve()["held_out"].count() == (3 if size == 8 else 0)


@pytest.mark.slow
@pytest.mark.parametrize("baseline", ["fedavg", "ditto"])
def test_the_copies_that_survive_get_no_mean(baseline):
    run = simulate(baseline, task=Diverging(), fine_tune={"batch_size": 45})
    assert run.curve()["held_out"].count() == 0


@pytest.mark.parametrize("partition", [{"type": "niid_label", "alpha": 0.1}, "uniform"])
def test_unseen_clients_have_data_of_their_own_like_those_of_the_others(partition):
    seen, unseen = [], []
    for seed in range(12):
        settings = {"clients": 12, "partition": partition, "eval": {"held_out": 0.1, "unseen": 3}}
        condition = flame.Condition(baseline="fedavg", seed=seed, **TOY | settings)
        task = open_learner(condition).task
        assert [*task.facts.samples] == [*condition.nodes]
        rows = {name: task.rows(name) for name in owners_of(condition)}
        assert len(np.unique(every := np.concatenate([*rows.values()]))) == len(every)
        for name, own in rows.items():
            share = largest_share(task.labels(own), [np.arange(len(own))])
            (unseen if name[0] == "u" else seen).append(share)
    assert np.mean(unseen) == pytest.approx(np.mean(seen), abs=0.06)


class Noting(flame.Policy):
    def reason(self, view):
        return f"{view.evaluations[-1].score!r}" if len(view.evaluations) == 2 else None


def test_a_stop_rule_reads_the_fine_tuned_models_on_validation_rows():
    settings = {"stop": {"rounds": 3, "rule": Noting()}, "method": {"lr": 0.1}}
    run = simulate("fedavg_ft", **settings, eval={"validation": 0.3})
    assert float(run.reason) == run.curve()["personal_validation"][1]
    assert_refused(lambda: simulate("fedavg_ft", **settings), "`stop.rule`", "eval.validation")


@pytest.mark.slow
def test_a_rate_for_unseen_clients_is_chosen_on_their_validation_rows():
    def tuned(**tune):
        return flame.experiment(
            ["fedavg"],
            seeds=[1],
            task=Sites(),
            clients=CLIENTS,
            stop={"rounds": 1},
            eval={"unseen": 2},
            fine_tune={"who": "unseen"},
            tune={"grid": {"fine_tune.lr": [1e-6, 0.3, 1e6]}, "seeds": [0], **tune},
        )

    assert_refused(tuned, "by: unseen")
    assert tuned(by="unseen").finals()["fine_tune.lr"].to_list() == [0.3]


@pytest.mark.slow
def test_the_columns_work_in_tables_targets_figures_and_curve_files():
    target = {"metric": "unseen", "at_least": 0.01, "window": 2}
    usual = TOY | {"eval": {"held_out": 0.25, "unseen": 2, "per_client": True}}
    ended = flame.run(
        flame.Condition(baseline="fedavg_ft", **usual | {"stop": {"rounds": 9, "target": target}})
    )
    assert (ended.verdict, len(ended.curve())) == ("CONVERGED", 2)
    results = flame.experiment(["fedavg", "fedavg_ft"], seeds=[1], runs="both", **usual)
    text = str(results.table())
    assert "unseen clients' accuracy" in text
    assert "fedavg_ft: times and costs leave out fine-tuning" in " ".join(text.split())

    def call(*words):
        done = CliRunner().invoke(app, words)
        assert done.exit_code == 0, done.output
        return done.output

    call("plot", "both", "--metrics", "unseen_worst", "--out", "drawn")
    drawn = {file.stem for file in Path("drawn").glob("*.png")}
    assert drawn == {"held_out", "unseen", "unseen_worst", "score", "loss"}
    with pytest.warns(UserWarning, match="no column `unseen`"):
        flame.experiment(["fedavg", "ditto"], seeds=[1], runs="lacking", **usual)
    assert "unseen.png" not in call("plot", "lacking", "--out", "fewer")
    call("export", "curve", "both", "--out", "curves")
    asked = "--metrics", "unseen,unseen_before,held_out_before", "--format", "csv"
    assert call("table", "curves", *asked) == call("table", "both", *asked)


@pytest.mark.slow
@pytest.mark.warns("no column `unseen`")
@pytest.mark.parametrize(
    ("baseline", "prefix"),
    [
        ("fedbn", ""),
        ("fedrep", "body"),
        ("fedper", "body"),
        ("lg_fedavg", "head"),
        ("local_only", "head"),
    ],
)
def test_no_unseen_client_is_scored_with_layers_that_nobody_has_trained(baseline, prefix):
    tuning = TUNING | {"only": f"{prefix}*"}
    run = simulate(baseline, task=Sites(has_norm=True), fine_tune=tuning, eval=UNSEEN)
    last = run.curve().row(-1, named=True)
    assert {value for name, value in last.items() if "unseen" in name} <= {None}
    own = (trained(run.model(client=c), *data(c), 3, prefix, lr=0.2) for c in range(CLIENTS))
    scores = [fit(model, client) for client, model in enumerate(own)]
    assert run.held_out() == pytest.approx(np.mean(scores), abs=1e-12)


@pytest.mark.slow
def test_a_table_hides_what_unseen_clients_score_before_they_train_their_personal_layers():
    for baseline, count in ("fedper", 0), ("ditto", 1):
        run = simulate(baseline, fine_tune={"who": "unseen"}, eval=UNSEEN)
        table = flame.open_runs(run.path).table(metrics=["unseen", "unseen_before"]).frame
        assert (table["unseen_mean"].count(), table["unseen_before_mean"].count()) == (1, count)


@pytest.mark.warns("no column `unseen`")
def test_unseen_clients_of_a_personal_method_need_fine_tuning():
    settings = TOY | {"baseline": "ditto", "eval": {"held_out": 0.25, "unseen": 1}}
    assert "unseen" not in flame.run(flame.Condition(**settings)).curve()
    assert "unseen" in flame.run(flame.Condition(**settings, fine_tune={"who": "unseen"})).curve()


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"fine_tune": {}, "eval": {}}, "`fine_tune` needs a test set"),
        ({"eval": {"unseen": 1}}, "`eval.unseen` needs a test set"),
        ({"fine_tune": {"who": "unseen"}}, "set `eval.unseen`"),
        ({"fine_tune": {"only": "fc.*"}}, "no tensor with `fc.*`"),
        ({"fine_tune": {}, "streaming": {"full_after_s": 9}}, "`streaming`"),
        (
            {"fine_tune": {}, "eval": {"held_out": 0.2, "held_out_after": "assignment"}},
            "assignment",
        ),
        ({"fine_tune": {}, "baseline": "fwdllm"}, "give `fine_tune.lr`"),
        ({"fine_tune": {}, "task": "surrogate"}, "needs samples"),
    ],
)
def test_what_cannot_be_scored_is_refused(settings, words):
    given = TOY | {"baseline": "fedavg"} | settings
    assert_refused(lambda: flame.run(flame.Condition(**given)), words)


@pytest.mark.slow
def test_a_last_batch_of_one_under_batch_norm_is_refused_also_for_an_unseen_client():
    settings = {"task": Sites(has_norm=True), "eval": UNSEEN, "fine_tune": {"batch_size": 10}}
    assert_refused(lambda: simulate("fedavg", **settings), "`u1` has 21", "fine_tune.batch_size")


def test_a_task_without_further_clients_is_told_who_asks_for_them():
    assert_refused(lambda: simulate("fedavg", clients=6, eval=UNSEEN), "on top of `clients`")
