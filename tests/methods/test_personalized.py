"""The personalized baselines against plain loops, and their costs against a count by hand."""

from copy import deepcopy
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from torch import nn

import flame
from flame.data import load_digits
from flame.examples.algorithms.fedper import body_of
from tests.methods import personal_loops as plain
from tests.methods.personal_loops import (
    LOCAL,
    RULES,
    SIZES,
    distance,
    servers_model,
    simulate,
    weights,
)
from tests.refusals import assert_refused
from tests.tasks.images.files import write_folders
from tests.tasks.images.plain import of_each_class

FINE_TUNING_STEPS = {"fedavg_ft": 1, "fedbabu": 5, "per_fedavg": 1}


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.slow_except("fedper")
@pytest.mark.parametrize("baseline", RULES)
def test_a_baseline_gives_the_models_and_scores_of_a_plain_loop(baseline):
    run = simulate(baseline, clients_per_round=3, stop={"rounds": 4})
    accepted = run.frame("accepted").select("version", "trainer").rows()
    w, memories, owns = plain.FIRST, [{} for _ in range(plain.CLIENTS)], {}
    for version in range(4):
        clients = [int(name[1:]) for at, name in accepted if at == version]
        results = {c: RULES[baseline](w, memories[c], plain.data(c)) for c in clients}
        shares = [1 if baseline in ("per_fedavg", "apfl") else SIZES[c] for c in clients]
        w = plain.mean([reply for reply, _ in results.values()], shares)
        owns |= {c: own for c, (_, own) in results.items() if own}
    if steps := FINE_TUNING_STEPS.get(baseline):
        owns = {c: plain.sgd(w, plain.data(c), steps) for c in range(plain.CLIENTS)}
    score = np.mean([-plain.loss(own, *plain.data(c, True)) for c, own in owns.items()])
    gaps = [
        distance(w, weights(servers_model(run, baseline))),
        abs(run.curve()["held_out"][-1] - score),
    ]
    gaps += [distance(own, weights(run.model(client=c))) for c, own in owns.items() if not steps]
    print(f"{baseline}: {max(gaps):.0e}")
    assert max(gaps) < 1e-12


ADAM = {"optimizer": {"type": "Adam", "weight_decay": 0.1}, "max_grad_norm": 0.2}


@pytest.mark.slow
def test_apfl_without_a_mixture_is_local_training_under_any_optimizer_and_a_batch_norm():
    task, method = plain.Sites(has_norm=True), LOCAL | ADAM
    alone = simulate("local_only", task=task, method=method)
    mixed = simulate("apfl", task=task, method=method | {"alpha": 1, "adapts": False})
    for client in range(plain.CLIENTS):
        one, other = (run.model(client=client).state_dict() for run in (alone, mixed))
        assert distance(one, other) < 1e-6  # Adam amplifies the rounding of a bias before a norm
    assert mixed.held_out() == pytest.approx(alone.held_out(), abs=1e-6)


@pytest.mark.slow
@pytest.mark.warns("cancels in the mean of a single reply")
def test_per_fedavg_keeps_the_steps_of_its_optimizer():
    run = simulate("per_fedavg", method=LOCAL | ADAM, clients=1, stop={"rounds": 1})
    model, batch = deepcopy(plain.NET), plain.data(0)
    optimizer = torch.optim.Adam(model.parameters(), 0.1, weight_decay=0.1)
    for _ in range(plain.STEPS):
        gradient = torch.func.grad(plain.loss)(plain.sgd(weights(model), batch, 1), *batch)
        for name, weight in model.named_parameters():
            weight.grad = gradient[name]
        nn.utils.clip_grad_norm_(model.parameters(), 0.2)
        optimizer.step()
    assert distance(weights(model), weights(run.model())) < 1e-12


@pytest.mark.parametrize(
    ("baseline", "name", "value"),
    [
        ("apfl", "alpha", 7),
        ("apfl", "alpha", -0.1),
        ("per_fedavg", "lr", 0),
        ("per_fedavg", "outer_lr", -1),
        *(("pfedme", name, 0) for name in ("lr", "outer_lr", "pull", "inner_steps")),
    ],
)
def test_a_setting_out_of_its_range_is_refused(baseline, name, value):
    assert_refused(lambda: simulate(baseline, method={name: value}), name)


INPUTS, HIDDEN, OUTPUTS, SAMPLES = 512, 256, 128, 64
BODY, HEAD = INPUTS * HIDDEN, HIDDEN * OUTPUTS
# Multiplications for a sample: forward, for the weights' gradients, and for the head's input.
STEP = 2 * (BODY + HEAD) + HEAD
WHOLE = BODY + HIDDEN + HEAD + OUTPUTS
BY_HAND = {
    "fedavg_ft": (STEP, WHOLE),
    "fedper": (STEP, BODY + HIDDEN),
    "lg_fedavg": (STEP, HEAD + OUTPUTS),
    "fedbabu": (STEP - HEAD, BODY + HIDDEN),
    "per_fedavg": (2 * STEP, WHOLE),
    "pfedme": (5 * STEP, WHOLE),
    "apfl": (2 * STEP, WHOLE),
}


class Wide(flame.Task):
    def model(self):
        return nn.Sequential(nn.Linear(INPUTS, HIDDEN), nn.ReLU(), nn.Linear(HIDDEN, OUTPUTS))

    def client_train(self, client, is_test=False):
        draw = np.random.default_rng([client, is_test])
        return draw.normal(size=(SAMPLES, INPUTS)).astype("f4"), draw.integers(
            OUTPUTS, size=SAMPLES
        )

    def client_test(self, client):
        return self.client_train(client, True)


@pytest.mark.slow
@pytest.mark.parametrize("baseline", BY_HAND)
@pytest.mark.warns("are uncertain")
def test_flops_and_bytes_are_those_of_a_count_by_hand(baseline):
    method = {"lr": 0.01, "epochs": 2, "batch_size": 32}
    settings = {"task": Wide(), "method": method, "hardware": "phones", "stop": {"rounds": 2}}
    last = simulate(baseline, **settings).curve().row(-1, named=True)
    jobs, (products, numbers) = 2 * plain.CLIENTS, BY_HAND[baseline]
    by_hand = {"flops": 2 * products * 2 * SAMPLES, "uplink": 4 * numbers, "downlink": 4 * numbers}
    ratios = {name: last[name] / (jobs * each) for name, each in by_hand.items()}
    print(baseline, {name: round(ratio, 4) for name, ratio in ratios.items()})
    assert ratios == pytest.approx(dict.fromkeys(ratios, 1), rel=0.02)


@pytest.mark.slow
def test_the_head_may_be_named_and_the_servers_model_gets_no_score():
    run = simulate("fedper", method=LOCAL | {"head": ["body.0"]})
    named, usual = servers_model(run, "fedper"), servers_model(simulate("lg_fedavg"), "lg_fedavg")
    assert distance(weights(named), weights(usual)) == 0
    table = flame.open_runs(run.path).table().frame
    assert (table["held_out_mean"].count(), table["score_mean"].count()) == (1, 0)
    for head in ("nose", "*"):
        assert_refused(lambda head=head: simulate("fedper", method={"head": [head]}), "method.head")


@pytest.mark.slow
@pytest.mark.parametrize("baseline", ["fedper", "lg_fedavg", "fedbabu"])
def test_a_built_in_task_has_a_head_too(baseline, tmp_path):
    splits = {split: of_each_class(*load_digits(split), 40) for split in ("train", "test")}
    write_folders(tmp_path / "set", splits)
    task = {"type": "images", "data": str(tmp_path / "set")}
    run = simulate(baseline, task=task, clients=2, eval={"held_out": 0.25}, stop={"rounds": 1})
    *body, weight, bias = (each.numel() for each in servers_model(run, baseline).parameters())
    sent = weight + bias if baseline == "lg_fedavg" else sum(body)
    assert run.curve()["uplink"][-1] == pytest.approx(2 * 4 * sent, rel=0.01, abs=1000)


def test_a_scale_that_is_applied_last_does_not_make_its_module_the_head():
    names = ["net.scale", "net.body.weight", "fc.weight", "norm.weight", "norm.running_mean"]
    server = SimpleNamespace(
        weights=dict.fromkeys(names),
        last_layer=("net.scale", "fc.weight", "norm.weight"),
        buffer_names=("norm.running_mean",),
    )
    assert [*body_of(server, ())] == ["net.body.weight"]


class ZeroHead(plain.Sites):
    def model(self):
        model = super().model()
        nn.init.zeros_(model.head.weight)
        return model


def test_fedbabu_refuses_a_head_under_which_nothing_would_train():
    assert_refused(lambda: simulate("fedbabu", task=ZeroHead()), "random head", "task.init")
