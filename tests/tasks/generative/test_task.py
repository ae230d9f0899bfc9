"""Losses, slopes and exports of language models, against transformers and peft themselves."""

from math import exp

import numpy as np
import pytest
import torch
import transformers
from safetensors import safe_open

import flame
from flame.launch.results.export_command import export_model
from flame.methods.forward_gradient.estimators import CentralDifference, ForwardAd, self_check
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.storage.trained_model import KEY
from tests.tasks.generative.conftest import ROWS
from tests.tasks.text.learners import first_bin, off_start

pytestmark = pytest.mark.text
HALF = {"base_dtype": "bfloat16"}
MODELS = [("llama", "lora"), ("gpt2", "lora"), ("t5", "lora"), ("olmo", "lora"), ("llama", "all")]


def loss_by_library(model, tokenizer):
    """Return the loss by token of ROWS, from one row at a time."""
    total = count = 0
    for row in ROWS:
        answer = tokenizer.encode(row["a"] + "</s>", add_special_tokens=False)
        if model.config.is_encoder_decoder:
            ids, labels = tokenizer.encode(row["q"]), answer
        else:
            asked = [{"role": "user", "content": row["q"]}]
            prompt = tokenizer.apply_chat_template(asked, add_generation_prompt=True).input_ids
            ids, labels = prompt + answer, [-100] * len(prompt) + answer
        loss = model(input_ids=torch.tensor([ids]), labels=torch.tensor([labels])).loss
        total, count = total + loss.item() * len(answer), count + len(answer)
    return total / count


def exported(run, folder, capsys):
    """Return the model that the printed code loads."""
    message = export_model(run.path, folder)
    names = {}
    exec(message.partition("To load it:")[2], names)
    return names["model"]


@pytest.mark.slow
@pytest.mark.warns("20 of 20 test rows are also in the training rows")
@pytest.mark.parametrize(("kind", "trainable"), [*MODELS, ("llama", HALF)])
def test_the_export_has_the_loss_and_the_logits_of_the_run(
    condition, kind, trainable, tmp_path, capsys
):
    run = flame.run(condition(kind, task={"trainable": trainable}), runs=tmp_path)
    model, curve = exported(run, tmp_path / "out", capsys), run.curve()
    loss = loss_by_library(model, transformers.AutoTokenizer.from_pretrained(tmp_path / "out"))
    assert curve["loss"][-1] == pytest.approx(loss, rel=1e-2 if trainable == HALF else 1e-5)
    assert curve["loss"][-1] < curve["loss"][0]
    assert curve["perplexity"][-1] == pytest.approx(exp(curve["loss"][-1]))
    x = dict.fromkeys(("input_ids", "labels"), torch.arange(3, 12)[None])
    assert torch.equal(model(**x).logits, run.model()(**x).logits)
    with safe_open(run.path / "model.safetensors", "pt") as file:
        assert {"lora_" in name for name in file.offset_keys()} == {trainable != "all"}


@pytest.mark.warns("20 of 20 test rows are also in the training rows")
def test_the_export_keeps_the_privacy_spent(condition, tmp_path, capsys):
    private = {"type": "dp", "norm": 1, "noise_multiplier": 1}
    (secret := tmp_path / "secret").write_bytes(bytes(range(32)))
    private["secret_file"] = str(secret)
    method = {"type": "local_sgd", "shares": "uniform"}
    run = flame.run(condition(aggregate=private, method=method), runs=tmp_path)
    exported(run, tmp_path / "out", capsys)
    export_model(run.path, tmp_path / "copy.safetensors")
    spent = safe_open(run.path / "model.safetensors", "pt").metadata()[KEY]
    for name in ("out/adapter_model", "copy"):
        assert safe_open(tmp_path / f"{name}.safetensors", "pt").metadata()[KEY] == spent


@pytest.mark.slow_except("llama-trainable5")
@pytest.mark.parametrize(("kind", "trainable"), [*MODELS, ("llama", HALF)])
def test_slopes_are_those_of_backpropagation(condition, kind, trainable):
    learner = open_learner(
        condition(kind, task={"trainable": trainable}, method="forward_gradient")
    )
    batch, theta = first_bin(learner), off_start(learner)
    probes = np.random.default_rng(1).standard_normal((3, theta.size))
    gradient = batch.gradient(theta)[1]
    room = float(np.linalg.norm(gradient)) * (0.1 if trainable == HALF else 1e-4)
    assert ForwardAd().measure(batch, theta, probes).d == pytest.approx(probes @ gradient, abs=room)
    assert np.array_equal(batch.gradient(theta, recompute=True)[1], gradient)


@pytest.mark.slow
def test_a_step_that_bfloat16_rounds_away_is_refused(condition):
    learner = open_learner(condition(task={"trainable": HALF}))
    with pytest.raises(ArithmeticError, match="16 bits"):
        self_check(first_bin(learner), off_start(learner), CentralDifference(h=1e-7))


@pytest.mark.slow
@pytest.mark.warns("20 of 20 test rows are also in the training rows")
@pytest.mark.parametrize("kind", ["gpt2", "t5"])
def test_a_model_that_has_learned_an_answer_gives_it(condition, kind, tmp_path):
    method = {"type": "local_sgd", "optimizer": "Adam", "lr": 0.03, "steps": 60}
    alone = {"clients": 1, "buffer_size": 1, "concurrency": 1, "stop": {"cycles": 1}}
    rows = [row | {"a": "yes"} for row in ROWS]
    run = flame.run(
        condition(kind, rows, {"trainable": "all"}, method=method, **alone), runs=tmp_path
    )
    answers = run.answers(2)
    assert [(each["reference"], each["after"]) for each in answers] == [("yes", "yes")] * 2
    assert "yes" not in [each["before"] for each in answers]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "dtype"),
    [
        *((kind, "float32") for kind in ("distilbert", "bert", "roberta", "gpt2", "llama")),
        ("distilbert", "bfloat16"),
    ],
)
@pytest.mark.warns("texts are cut")
def test_a_classifier_trains_and_loads_with_peft(
    text_condition, tiny, writer, kind, dtype, tmp_path, capsys
):
    path = str(tiny(kind)) if kind == "distilbert" else writer(kind)
    lora = {"type": "peft_lora", "base_dtype": dtype}
    how = {"method": "forward_gradient", "commit": [{"type": "agg_goal"}]}
    condition = text_condition(model=path, tokens=24, trainable=lora, **how)
    run = flame.run(condition, runs=tmp_path)
    model, own = exported(run, tmp_path / "out", capsys), run.model()
    assert {each.dtype for each in own.parameters() if each.requires_grad} == {torch.float32}
    assert any(each.any() for name, each in model.named_parameters() if "lora_B" in name)
    assert model.config.id2label == dict(enumerate("abcd"))
    tokenizer = transformers.AutoTokenizer.from_pretrained(tmp_path / "out")
    x = tokenizer(["oil", "wheat and ship"], padding=True, return_tensors="pt")
    room = 0 if dtype == "float32" else 2e-3
    assert torch.allclose(model(**x).logits.float(), own(**x).logits, rtol=0, atol=room)
    alone = own(**tokenizer(["oil"], return_tensors="pt")).logits
    assert torch.allclose(alone, own(**x).logits[:1], atol=room + 1e-5)
