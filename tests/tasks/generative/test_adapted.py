"""Subclasses of `flame.Generative`, against plain loops of transformers and peft."""

import json
from types import SimpleNamespace

import peft
import pytest
import torch
import transformers
from torch.nn.functional import cross_entropy
from torch.nn.utils.rnn import pad_sequence

import flame
from flame.launch.results.export_command import export_model
from flame.runtime.compute.learner_setup import open_learner
from flame.tasks.pytorch.adapter_checks import dropped_parts
from tests.refusals import assert_refused
from tests.tasks.generative.conftest import ROWS
from tests.tasks.pytorch.small import refused

pytestmark = [pytest.mark.text, pytest.mark.slow]
ONE_STEP = {"type": "local_sgd", "lr": 0.5, "epochs": 1, "batch_size": 20}
HERE = f"{__name__}:"
TESTED = [row | {"q": f"!{row['q']}"} for row in ROWS[:8]]


@pytest.fixture
def condition(condition, tmp_path):
    """The usual one, but it tests on other rows."""
    (file := tmp_path / "tested.jsonl").write_text("\n".join(map(json.dumps, TESTED)))

    def make(*args, task, **changes):
        return condition(*args, task={"test_data": str(file), **task}, **changes)

    return make


def with_prompt(model, kind):
    torch.manual_seed(5)
    config = {"prompt": peft.PromptTuningConfig, "prefix": peft.PrefixTuningConfig}[kind]
    head = "SEQ_2_SEQ_LM" if model.config.is_encoder_decoder else "CAUSAL_LM"
    model = peft.get_peft_model(model, config(task_type=head, num_virtual_tokens=3))
    torch.nn.init.normal_(model.prompt_encoder["default"].embedding.weight)
    return model


class Prompted(flame.Generative):
    kind: str = "prefix"

    def adapt(self, model):
        return with_prompt(model, self.kind)


class Smoothed(Prompted):
    def loss(self, outputs, y):
        return cross_entropy(outputs.movedim(-1, 1), y, label_smoothing=0.2)

    def metrics(self, outputs, y):
        return {"token_error": (outputs.argmax(-1) != y)[y != -100].float().mean()}


class PassingOn(flame.Generative):
    def loss(self, outputs, y):
        return super().loss(outputs, y)

    def metrics(self, outputs, y):
        return super().metrics(outputs, y)


class Lora(flame.Generative):
    norms: bool = False

    def adapt(self, model):
        config = peft.LoraConfig(task_type="CAUSAL_LM", r=8, lora_alpha=16.0)
        adapted = peft.get_peft_model(model, config)
        model.model.norm.requires_grad_(self.norms)
        return adapted


def columns(run):
    return run.curve().drop("compute_s", "wall_s", strict=False)


def trained(model):
    return {name: each.detach() for name, each in model.named_parameters() if each.requires_grad}


def plain_loss(model, tokenizer, rows, smoothing):
    prompts = [tokenizer(row["q"] + "\n").input_ids for row in rows]
    answers = [[*tokenizer(row["a"]).input_ids, 2] for row in rows]
    pairs = [*zip(prompts, answers, strict=True)]
    ids = [torch.tensor(prompt + answer) for prompt, answer in pairs]
    labels = [torch.tensor([-100] * len(prompt) + answer) for prompt, answer in pairs]
    mask, y = pad_sequence([*map(torch.ones_like, ids)], True), pad_sequence(labels, True, -100)
    logits = model(input_ids=pad_sequence(ids, True), attention_mask=mask).logits
    logits = logits[:, -y.shape[1] : -1].flatten(0, 1)
    return cross_entropy(logits, y[:, 1:].flatten(), label_smoothing=smoothing)


@pytest.mark.parametrize(
    ("name", "kind"), [("Prompted", "prefix"), ("Prompted", "prompt"), ("Smoothed", "prompt")]
)
def test_a_learned_prompt_trains_and_answers_as_in_a_plain_loop(
    condition, writer, tmp_path, name, kind
):
    task = {"type": HERE + name, "kind": kind, "chat_template": False, "new_tokens": 4}
    alone = {"clients": 1, "buffer_size": 1, "concurrency": 1, "eval": {"batch_size": 3}}
    run = flame.run(condition(task=task, method=ONE_STEP, **alone), runs=tmp_path)
    tokenizer = transformers.AutoTokenizer.from_pretrained(writer("llama"))
    model = with_prompt(transformers.AutoModelForCausalLM.from_pretrained(writer("llama")), kind)
    optimizer = torch.optim.SGD([each for each in model.parameters() if each.requires_grad], 0.5)
    smoothing = 0.2 * (name == "Smoothed")
    for _ in range(2):
        optimizer.zero_grad()
        plain_loss(model, tokenizer, ROWS, smoothing).backward()
        optimizer.step()
    torch.testing.assert_close(trained(run.model()), trained(model), rtol=0, atol=1e-5)
    wanted = plain_loss(model, tokenizer, TESTED, smoothing).item()
    assert run.curve()["loss"][-1] == pytest.approx(wanted, abs=1e-5)
    assert ("token_error" in run.curve().columns) == (name == "Smoothed")
    for row in run.answers():
        x = torch.tensor([tokenizer(row["prompt"] + "\n").input_ids])
        ids = model.generate(input_ids=x, attention_mask=torch.ones_like(x), max_new_tokens=4)
        assert row["after"] == tokenizer.decode(ids[0, x.shape[1] :], True).strip()


@pytest.mark.parametrize("name", ["Lora", "PassingOn"])
@pytest.mark.warns("are uncertain")
def test_lora_by_adapt_equals_peft_lora_in_every_column(condition, tmp_path, name):
    own, usual = (
        flame.run(condition(task=task, hardware="raspberry_pi_5"), runs=tmp_path)
        for task in ({"type": HERE + name}, {})
    )
    unequal = ["perplexity"] if name == "PassingOn" else []  # that of another loss would mislead
    assert columns(own).columns == columns(usual).drop(unequal).columns
    for column in columns(own).columns if name == "Lora" else ("loss", "score"):
        assert own.curve()[column].equals(usual.curve()[column]), column


@pytest.mark.parametrize(("kind", "model"), [("prefix", "llama"), ("prompt", "t5")])
def test_an_exported_prompt_loads_without_flame(condition, tmp_path, kind, model):
    run = flame.run(condition(model, task={"type": HERE + "Prompted", "kind": kind}), runs=tmp_path)
    export_model(run.path, tmp_path / "out")
    head = peft.AutoPeftModelForSeq2SeqLM if model == "t5" else peft.AutoPeftModelForCausalLM
    ids = torch.tensor([[3, 9, 8]])
    x = {"input_ids": ids, "attention_mask": torch.ones_like(ids), "labels": ids}
    assert torch.equal(head.from_pretrained(tmp_path / "out")(**x).logits, run.model()(**x).logits)
    assert len(run.answers(2)) == 2


def test_an_export_that_would_lose_trained_weights_is_refused(condition, tmp_path):
    run = flame.run(condition(task={"type": HERE + "Lora", "norms": True}), runs=tmp_path)
    assert_refused(lambda: export_model(run.path, tmp_path / "out"), "`adapt`", "model.safetensors")
    assert not (tmp_path / "out").exists()


def test_a_prefix_is_refused_with_checkpoints_and_beyond_the_positions(condition):
    task, method = {"type": HERE + "Prompted"}, {"type": "backprop", "checkpointed": True}
    assert_refused(lambda: open_learner(condition(task=task, method=method)), "prefix tuning")
    long = [{"q": "x" * 91, "a": "yes"}] * 10
    assert_refused(
        lambda: open_learner(condition("gpt2", long, task=task)), "93 positions", "prompt"
    )


class Matching(flame.Algorithm):
    """The server sends its logits on the public rows, and clients are drawn to them."""

    def start(self, server):
        model = server.model()
        with torch.no_grad():
            for number, (x, y) in enumerate(server.public_batches()):
                server.state[f"logits{number}"] = server.outputs(model, x, y).logits

    def send(self, server, client):
        return server.weights | server.state

    def fit(self, client):
        for number, (x, y) in enumerate(client.public_batches()):
            gap = client.outputs(x, y).logits - client.received[f"logits{number}"]
            client.step(gap.square().mean())
            if not number:
                client.log(gap=gap.abs().max())
        return super().fit(client)


@pytest.mark.warns("are uncertain")
def test_logits_on_public_rows_are_alike_at_the_server_and_on_a_counted_device(condition, tmp_path):
    method, task = Matching(lr=0.1, steps=2, batch_size=2), {"type": HERE + "Prompted"}
    settings = {"public": 0.2, "hardware": "raspberry_pi_5", "stop": {"rounds": 1}}
    run = flame.run(condition(task=task, method=method, **settings), runs=tmp_path)
    assert run.curve()["train_gap"][-1] < 1e-6


class Causal(flame.Task):
    folder: str

    def model(self):
        return transformers.AutoModelForCausalLM.from_pretrained(self.folder)

    def rows(self, start):
        ids = torch.arange(start, start + 40).view(8, 5)
        return [{"input_ids": each, "labels": each} for each in ids]

    def train(self):
        return self.rows(3)

    def test(self):
        return self.rows(50)

    def metrics(self, outputs, y):
        return {"rows": len(outputs.logits)}


def test_a_task_with_a_causal_model_may_have_its_own_metrics(writer, tmp_path):
    task = Causal(folder=writer("llama"))
    condition = flame.Condition(task=task, method="fedavg", clients=2, stop={"rounds": 1})
    assert flame.run(condition, runs=tmp_path).curve()["rows"][-1] == 8


ADALORA = {"init_r": 2, "target_r": 2, "total_step": 4, "orth_reg_weight": 0}


class Adaptive(flame.Generative):
    changes: dict

    def adapt(self, model):
        usual = {"task_type": "CAUSAL_LM", "target_modules": ["q_proj"], **ADALORA}
        return peft.get_peft_model(model, peft.AdaLoraConfig(**usual | self.changes))


@pytest.mark.parametrize(
    ("changes", "said"),
    [({"orth_reg_weight": 0.5}, "`orth_reg_weight`"), ({"target_r": 1}, "never pruned"), ({}, "")],
)
def test_an_adapter_whose_loss_or_pruning_would_be_dropped_is_refused(condition, changes, said):
    found = refused(open_learner(condition(task={"type": HERE + "Adaptive", "changes": changes})))
    assert said in found if said else not found


class Counting(flame.Generative):
    def adapt(self, model):
        model.register_buffer("seen", torch.zeros(()))
        model.register_forward_hook(lambda model, *_: model.seen.add_(1) is None or None)
        return model


def test_a_built_in_task_is_not_told_to_declare_what_it_cannot(condition, tmp_path):
    counting = condition(task={"type": HERE + "Counting"}, method=ONE_STEP)
    assert_refused(lambda: flame.run(counting, runs=tmp_path), "`seen`", "`flame.Task`")


@pytest.mark.parametrize(("is_frozen", "refusals"), [(False, 1), (True, 0)])
def test_an_adapter_is_found_within_a_wrapper_that_keeps_its_config(is_frozen, refusals):
    changes = {"target_r": 1, "target_modules": ["0"], "inference_mode": is_frozen}
    config, inner = peft.AdaLoraConfig(**ADALORA | changes), torch.nn.Linear(4, 4)
    wrapper = torch.nn.Sequential(peft.get_peft_model(torch.nn.Sequential(inner), config))
    wrapper.peft_config = config
    setting = SimpleNamespace(has_users_method=False)
    assert len([*dropped_parts(wrapper, setting, returns_loss=False)]) == refusals
