"""`adapt`, `loss` and `metrics` in subclasses of `flame.Text` and `flame.Images`."""

import peft
import pytest
import torch
from torch import nn
from torch.nn.functional import cross_entropy

import flame
from flame.examples.recipes.distilled_prefix import Distilled, Prefixed
from flame.launch.results.export_command import open_trained
from flame.tasks.task import Setting
from tests.refusals import assert_refused

pytestmark = pytest.mark.text
WEIGHTS = torch.tensor([1.0, 5.0, 0.5, 2.0])
LOCAL = {"type": "local_sgd", "lr": 0.1, "steps": 2, "batch_size": 8}


class Weighted(flame.Text):
    def loss(self, outputs, y):
        return cross_entropy(outputs, y, weight=WEIGHTS)

    def metrics(self, outputs, y):
        return {"error": (outputs.argmax(1) != y).float().mean()}


class Lora(flame.Text):
    def adapt(self, model):
        return peft.get_peft_model(model, peft.LoraConfig(task_type="SEQ_CLS", lora_alpha=16.0))


class Flat(nn.Module):
    def __init__(self, network):
        super().__init__()
        self.body, self.head = network[:-1], nn.Linear(network[-1].in_features, 10)
        self.body.requires_grad_(False)

    def forward(self, x):
        return self.head(self.body(x).view(len(x), -1))


class NewHead(flame.Images):
    def adapt(self, model):
        return Flat(model)

    def loss(self, outputs, y):
        return 2 * super().loss(outputs, y)


@pytest.fixture
def settings(tiny, text_condition):
    return {"data": "small", "model": str(tiny("bert")), "tokens": 32}


def run_of(task, folder, **changes):
    fields = {"method": LOCAL, "clients": 4, "clients_per_round": 2, "stop": {"rounds": 2}}
    return flame.run(flame.Condition(task=task, **fields | changes), runs=folder)


@pytest.mark.slow
@pytest.mark.parametrize("trainable", ["head", "lora", "peft_lora"])
@pytest.mark.warns("are uncertain")
def test_class_weights_and_metrics_hold_for_the_whole_test_set(settings, tmp_path, trainable):
    task = Weighted(**settings, trainable=trainable)
    run = run_of(task, tmp_path, eval={"batch_size": 7}, hardware="raspberry_pi_5")
    opened = open_trained(run.path)[0].task
    x, y = opened.read_for_module(opened.data.test()[0])[:2]
    logits = run.model()(**x).logits if trainable == "peft_lora" else run.model()(*x)
    last = run.curve().row(-1, named=True)
    assert last["loss"] == pytest.approx(cross_entropy(logits, y, weight=WEIGHTS).item(), abs=1e-5)
    assert last["score"] == last["error"] == pytest.approx((logits.argmax(1) != y).float().mean())
    usual = run_of(flame.Text(**settings, trainable=trainable), tmp_path)
    assert not all(
        map(torch.equal, run.model().parameters(), usual.model().parameters(), strict=True)
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    "method", [LOCAL, {"type": "forward_gradient", "perturb": {"type": "mean_of", "probes": 2}}]
)
@pytest.mark.warns("are uncertain")
def test_lora_by_adapt_equals_peft_lora_in_every_column(settings, tmp_path, method):
    changes = {"method": method, "commit": ["agg_goal"], "hardware": "raspberry_pi_5"}
    own, usual = (
        run_of(task, tmp_path, **changes).curve().drop("compute_s", "wall_s", strict=False)
        for task in (Lora(**settings), flame.Text(**settings, trainable="peft_lora"))
    )
    assert own.equals(usual)


@pytest.mark.slow
def test_a_changed_network_trains_only_what_adapt_has_left(tmp_path, monkeypatch):
    monkeypatch.setenv("FLAME_DATA", str(tmp_path / "data"))
    task = NewHead(data="digits", model="resnet20")
    run = run_of(task, tmp_path)
    learner = open_trained(run.path)[0]
    assert learner.facts.layout.names == ("adapted.head.weight", "adapted.head.bias")
    x, y = learner.task.data.read(learner.task.data.test()[0])[:2]
    wanted = 2 * cross_entropy(run.model()(x / 255 if x.dtype == torch.uint8 else x), y).item()
    assert run.curve()["loss"][-1] == pytest.approx(wanted, abs=1e-5)


class Scoring(flame.Algorithm):
    def evaluate(self, server):
        model = server.model()
        losses = [
            cross_entropy(server.outputs(model, x, y), y, reduction="none")
            for x, y in server.batches()
        ]
        return {"again": torch.cat(losses).mean().item()}


@pytest.mark.slow
def test_the_servers_batches_fit_its_model_above_a_frozen_encoder(settings, tmp_path):
    curve = run_of(
        flame.Text(**settings, trainable="head"), tmp_path, method=Scoring(steps=2)
    ).curve()
    assert curve["again"].to_list() == pytest.approx(curve["loss"].to_list(), abs=1e-5)


class Steady(Prefixed):
    def adapt(self, model):
        for each in model.modules():
            if isinstance(each, nn.Dropout):
                each.p = 0.0
        return super().adapt(model).double()  # Adam magnifies the rounding of tiny gradients


@pytest.mark.slow
def test_prefix_tuning_with_distillation_equals_plain_transformers(settings, tmp_path):
    method = Distilled(lr=0.5, epochs=1, batch_size=1000)
    run = run_of(Steady(**settings), tmp_path, method=method, clients=2, public=0.25)
    learner = open_trained(run.path)[0]
    task, model = learner.task, learner.task.module(learner.facts.init)
    weights = {name: each for name, each in model.named_parameters() if each.requires_grad}
    public, own = task.data.read(task.public.rows).x, [*map(task.rows, task.facts.samples)]

    def descend(optimizer, x, y):
        optimizer.zero_grad()
        cross_entropy(model(**x).logits, y).backward()
        optimizer.step()

    for _ in range(2):
        shared, logits = {name: each.detach().clone() for name, each in weights.items()}, 0
        for rows in own:
            descend(torch.optim.SGD(weights.values(), 0.5), *task.data.read(rows)[:2])
            logits += model(**public).logits.detach() * len(rows) / sum(map(len, own))
            model.load_state_dict(shared, strict=False)
        optimizer = torch.optim.Adam(weights.values(), 0.02)
        for _ in range(2):
            descend(optimizer, public, logits.softmax(1))
    found = {name: run.model().get_parameter(name) for name in weights}
    torch.testing.assert_close(found, weights, rtol=0, atol=1e-5)


def subclass(**members):
    return type("Mine", (flame.Text,), {"__module__": __name__, **members})


@pytest.mark.parametrize(
    ("kind", "given", "words"),
    [
        (subclass(collate=lambda self, samples: samples), {}, "`Mine.collate` would have no"),
        (Lora, {"trainable": "bitfit"}, "remove `trainable`"),
        (Lora, {"pooling": "first"}, "`Lora.adapt` gets the classifier"),
    ],
)
def test_what_would_have_no_effect_is_refused(kind, given, words):
    assert_refused(lambda: kind(data="small", **given), words)


def test_a_subclass_with_its_own_open_may_use_any_name():
    kind = subclass(open=lambda self, setting: self.train(), train=lambda self: "opened")
    assert kind(data="small").open(None) == "opened"


def with_prompt(self, model):
    return peft.get_peft_model(
        model, peft.PromptTuningConfig(task_type="FEATURE_EXTRACTION", num_virtual_tokens=2)
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("members", "words"),
    [
        ({"adapt": lambda self, model: None}, "return model"),
        ({"adapt": lambda self, model: model.requires_grad_(False)}, "nothing to train"),
        ({"adapt": lambda self, model: nn.Sequential(model)}, "no model of transformers"),
        ({"adapt": lambda self, model: peft.get_peft_model(model, peft.LoraConfig())}, "random"),
        ({"loss": lambda self, outputs, y: outputs}, "of the shape"),
        ({"metrics": lambda self, outputs, y: 0.5}, "`metrics`"),
    ],
)
def test_a_wrong_function_is_refused(settings, members, words):
    task = subclass(**members)(**settings)
    setting = Setting(1, ["t0", "t1"], flame.Condition(stop={"rounds": 1}).partition)
    assert_refused(lambda: task.open(setting), words)


@pytest.mark.slow
def test_a_learned_prompt_is_refused_with_label_words(text_condition, tiny, tmp_path):
    import transformers

    transformers.BertForMaskedLM.from_pretrained(tiny("bert")).save_pretrained(tmp_path)
    transformers.AutoTokenizer.from_pretrained(tiny("bert")).save_pretrained(tmp_path)
    words = dict(zip("abcd", ("oil", "profit", "wheat", "ship"), strict=True))
    task = subclass(adapt=with_prompt)(
        data="small", model=str(tmp_path), template="{text} {label}", label_words=words, tokens=40
    )
    setting = Setting(1, ["t0", "t1"], flame.Condition(stop={"rounds": 1}).partition)
    assert_refused(lambda: task.open(setting), "`label_words`", "prompt")
