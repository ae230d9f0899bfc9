"""The settings for the original's model, against transformers' own layers with hooks.

`python -m bench.original.library` compares the real model with the library adapters.
"""

import numpy as np
import pytest
import torch
from pydantic import ValidationError
from torch.nn.functional import cross_entropy, layer_norm, linear
from torch.utils.flop_counter import FlopCounterMode
from transformers import AutoModel

from flame.errors import ConfigError
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.compute.prefix_cache import fill_cache
from flame.tasks.task import Setting
from flame.tasks.text import Text
from flame.tasks.text.data.partitions import load
from flame.tasks.text.inputs import TextInputs
from flame.tasks.text.pretrained import locate
from flame.vectors import vector
from tests.tasks.text.learners import first_bin, off_start

pytestmark = pytest.mark.text

ADAPTER = {"type": "adapter", "activation": "relu", "reads": "layer_norm"}


@pytest.fixture
def condition(text_condition, tiny):
    def make(kind, **changes):
        task = {"type": "text", "data": "small", "model": str(tiny(kind)), "tokens": 40}
        task |= {"trainable": ADAPTER, "pooling": "first_relu", "init": "normal"}
        return text_condition(task=task | changes, method="backprop")

    return make


def reference_losses(given, learner, theta):
    """The losses of the first bin: a whole model of transformers, with a hook on each last norm."""
    values = {name: theta[part].view(shape) for name, part, shape in learner.facts.layout.slices()}
    encoder = AutoModel.from_pretrained(given.task.model)
    for name, norm in encoder.named_modules():
        if f"encoder.{name}.up.bias" not in values:
            continue

        def adapt(norm, inputs, normed, name=f"encoder.{name}"):
            narrow = linear(normed, values[f"{name}.down.weight"], values[f"{name}.down.bias"])
            added = linear(narrow.relu(), values[f"{name}.up.weight"], values[f"{name}.up.bias"])
            return layer_norm(inputs[0] + added, (32,), norm.weight, norm.bias, norm.eps)

        norm.register_forward_hook(adapt)
    data = load("small", Setting(given.seed, given.nodes, given.partition))
    rows = learner.task.rows("t1")[:8]
    inputs = TextInputs(data.columns, locate(given.task.model), 40)
    ids, mask = (torch.tensor(each[rows]).long() for each in inputs.arrays)
    mask = None if given.task.padding == "attended" else mask
    first = encoder(ids, attention_mask=mask).last_hidden_state[:, 0]
    read = first.relu() if given.task.pooling == "first_relu" else first
    logits = linear(read, values["head.weight"], values["head.bias"])
    return cross_entropy(logits, learner.task.labels(rows).long(), reduction="none")


@pytest.mark.slow_except("distilbert-{'padding': 'attended'}")
@pytest.mark.parametrize(
    ("kind", "changes"),
    [
        ("distilbert", {"padding": "minimal"}),
        ("distilbert", {"padding": "fixed"}),
        ("distilbert", {"padding": "attended"}),
        ("distilbert", {"padding": "minimal", "trainable": ADAPTER | {"last_layers": 1}}),
        ("distilbert", {"padding": "minimal", "trainable": "head"}),
        ("bert", {"padding": "minimal", "pooling": "first"}),
        ("bert", {"padding": "fixed", "trainable": ADAPTER | {"last_layers": 2}}),
        ("roberta", {"padding": "minimal"}),
        ("albert", {"padding": "minimal", "trainable": "head"}),
    ],
    ids=str,
)
def test_losses_and_gradient_are_those_of_the_whole_model(condition, kind, changes):
    given = condition(kind, **changes)
    learner = open_learner(given)
    theta = torch.tensor(off_start(learner), requires_grad=True)
    expected = reference_losses(given, learner, theta)
    expected.mean().backward()
    losses, gradient = first_bin(learner).gradient(off_start(learner))
    assert losses == pytest.approx(expected.detach().numpy(), abs=1e-5)
    assert gradient == pytest.approx(theta.grad.numpy(), abs=1e-5)


def test_matrices_start_normal_and_biases_at_zero(condition):
    facts = open_learner(condition("distilbert")).facts
    theta = vector(facts.init["theta"])
    for name, part, _ in facts.layout.slices():
        expected = 0.02 if name.endswith("weight") else 0
        assert np.sqrt(np.mean(theta[part] ** 2)) == pytest.approx(expected, rel=0.2), name


@pytest.mark.slow
def test_the_first_token_saves_most_of_the_last_layer(condition):
    def operations(pooling):
        learner = open_learner(condition("distilbert", padding="minimal", pooling=pooling))
        batch = first_bin(learner)  # the first of three layers is computed here
        with FlopCounterMode(display=False) as counter:
            batch.losses(off_start(learner))
        return counter.get_total_flops()

    assert operations("first") < 0.7 * operations("mean")


@pytest.mark.slow
def test_a_first_token_that_sees_nothing_is_refused(condition):
    with pytest.raises(ConfigError, match="doesn't see the rest"):
        fill_cache(open_learner(condition("gpt2", trainable="head")))


def test_peft_refuses_settings_that_it_would_ignore():
    with pytest.raises(ValidationError, match="classifier of transformers"):
        Text(data="small", trainable="peft_lora", pooling="first")
