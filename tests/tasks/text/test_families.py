"""Models of other families than BERT, and checkpoints in common forms.

Each works for one cycle, or is refused with one sentence.
"""

import json
from collections.abc import Callable
from pathlib import Path
from shutil import copytree

import numpy as np
import pytest
import torch
import transformers
from safetensors.torch import load_file, save_file
from tokenizers import Tokenizer
from tokenizers.models import WordLevel
from tokenizers.pre_tokenizers import Whitespace

from flame.config import Condition
from flame.core.computations import Evaluate, Evaluated, Work, Worked
from flame.errors import ConfigError
from flame.runtime.compute.learner_setup import open_learner
from flame.tasks.text.pretrained import Pretrained
from tests.tasks.conftest import WORDS

SMALL = {
    "hidden_size": 8,
    "num_hidden_layers": 1,
    "num_attention_heads": 2,
    "intermediate_size": 8,
    "max_position_embeddings": 20,
    "pad_token_id": 0,
}
KNOWN = ("[PAD]", "[UNK]", *WORDS)
SPECIAL = {"pad_token": "[PAD]", "unk_token": "[UNK]"}
SIZES = {
    "gpt2": {"n_embd": 8, "n_layer": 1, "n_head": 2, "n_positions": 20},
    "t5": {"d_model": 8, "d_kv": 4, "d_ff": 8, "num_layers": 1, "num_heads": 2},
    "xlnet": {"d_model": 8, "n_layer": 1, "n_head": 2, "d_inner": 8},
    "vit": SMALL | {"image_size": 8, "patch_size": 4},
    "opt": SMALL | {"ffn_dim": 8, "word_embed_proj_dim": 4},
    "bloom": {"hidden_size": 8, "n_layer": 1, "n_head": 2},
}

Make = Callable[..., Path]


@pytest.fixture(scope="session")
def model(tmp_path_factory: pytest.TempPathFactory) -> Make:
    """Return a function that creates a random model, with a tokenizer that knows WORDS.

    pads: whether the tokenizer has a padding token.
    """

    def make(kind: str, pads: bool = True, **changes: object) -> Path:
        torch.manual_seed(1)
        words = {} if kind == "vit" else {"vocab_size": len(KNOWN)}
        config = transformers.AutoConfig.for_model(kind, **words | SIZES.get(kind, SMALL) | changes)
        path = tmp_path_factory.mktemp(kind)
        transformers.AutoModel.from_config(config).save_pretrained(path)
        tokenizer = Tokenizer(WordLevel({each: i for i, each in enumerate(KNOWN)}, "[UNK]"))
        tokenizer.pre_tokenizer = Whitespace()
        tokenizer.save(str(path / "tokenizer.json"))
        settings = {"tokenizer_class": "PreTrainedTokenizerFast"} | (SPECIAL if pads else {})
        (path / "tokenizer_config.json").write_text(json.dumps(settings))
        return path

    return make


def run_cycle(condition: Condition) -> tuple[Worked, Evaluated]:
    """Return the answer of one client, and the evaluation."""
    learner = open_learner(condition, prefix_cache=False)
    weights = learner.facts.init
    return learner.run(Work("t1", 0, 0, 7, weights)), learner.run(Evaluate(0, weights))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "trainable"),
    [
        ("gpt2", "bitfit"),
        ("t5", "all"),
        ("llama", "all"),
        ("xlnet", "head"),
        ("modernbert", "all"),
        ("bloom", "head"),
        ("bloom", "all"),
        ("opt", "head"),
        ("opt", "all"),
    ],
)
def test_a_family_works_for_one_cycle(text_condition, model, kind, trainable):
    path = model(kind, pads=kind not in ("gpt2", "llama"))
    worked, judged = run_cycle(
        text_condition(model=str(path), trainable=trainable, method="backprop")
    )
    assert worked.loss == pytest.approx(np.log(4), rel=1e-5)
    assert judged.samples == 40


@pytest.mark.parametrize(
    ("kind", "changes", "trainable", "message"),
    [
        (
            "t5",
            {},
            "bitfit",
            r"`trainable` is `bitfit`, and a `t5` .* has no biases\nhint: use `tr",
        ),
        ("llama", {}, "lora", r"`trainable` is `lora`, which has no place in a `llama`\nhint: use"),
        (
            "bert",
            {"vocab_size": 9},
            "head",
            r"a token \d+, and the model has 9 tokens\nhint: copy",
        ),
        (
            "bert",
            {"max_position_embeddings": 9},
            "head",
            r"`task.tokens` is 16, and .* has 9 positions, .*\nhint: lower `task.tokens`",
        ),
        ("gpt2", {"n_positions": 9}, "head", r"`task.tokens` is 16, and .*\nhint: lower"),
        ("vit", {}, "head", r"a `vit` such as .* can't encode texts here: .*\nhint: use another"),
    ],
)
def test_an_unsuitable_model_is_refused_in_one_sentence(
    text_condition, model, kind, changes, trainable, message
):
    condition = text_condition(
        model=str(model(kind, **changes)), trainable=trainable, method="backprop"
    )
    with pytest.raises(ConfigError, match=message):
        run_cycle(condition)


def test_a_model_without_tangents_is_refused_for_forward_gradients(text_condition, model):
    path = str(model("bloom"))
    with pytest.raises(ConfigError, match=r"can't differentiate .*\nhint: use `estimator: central"):
        run_cycle(text_condition(model=path, trainable="all", method="forward_gradient"))


class TestCheckpoints:
    """Weights in a directory, compared with what the architecture needs."""

    @pytest.fixture
    def saved(self, model: Make, tmp_path: Path) -> Callable[..., Pretrained]:
        """Return a function that saves the weights of a BERT under other names."""
        bert = model("bert")

        def save(rename: Callable[[str], str]) -> Pretrained:
            path = copytree(bert, tmp_path / "model")
            held = load_file(path / "model.safetensors")
            kept = {rename(name): each.clone() for name, each in held.items() if rename(name)}
            save_file(kept, path / "model.safetensors", {"format": "pt"})
            return Pretrained(path)

        self.whole = Pretrained(bert).encoder().state_dict()
        return save

    @pytest.mark.slow
    @pytest.mark.parametrize("prefix", ["student.", "module.bert.", "0.auto_model."])
    def test_weights_under_another_prefix_are_loaded(self, saved, prefix):
        got = saved(lambda name: prefix + name).encoder().state_dict()
        assert got.keys() == self.whole.keys()
        assert all(torch.equal(each, self.whole[name]) for name, each in got.items())

    @pytest.mark.parametrize(
        ("rename", "message"),
        [
            (
                lambda name: name.replace("weight", "w"),
                r"lacks 12 of the 21 .*; it has others, such",
            ),
            (lambda name: name * ("key" not in name), r"lacks 2 of the 21 tensors of a `bert`"),
            (lambda name: f"{'ab'['query' in name]}.{name}", r"lacks 2 of the 21 tensors"),
        ],
    )
    def test_missing_weights_are_refused(self, saved, rename, message):
        with pytest.raises(ConfigError, match=message + r"[^$]*\nhint: give a complete checkpoint"):
            saved(rename).encoder()

    @pytest.mark.slow
    def test_initial_weights_do_not_depend_on_the_process(self, text_condition, model):
        """SqueezeBERT uses its pooler, which checkpoints for masked words lack."""
        groups = ("q", "k", "v", "post_attention", "intermediate", "output")
        path = model("squeezebert", **{f"{name}_groups": 1 for name in groups}, embedding_size=8)
        held = load_file(path / "model.safetensors")
        kept = {name: each for name, each in held.items() if not name.startswith("pooler")}
        save_file(kept, path / "model.safetensors", {"format": "pt"})
        found = []
        for seed, drawn in ((1, 3), (1, 4), (2, 4)):
            torch.manual_seed(drawn)
            condition = text_condition(model=str(path), trainable="all", seed=seed)
            found.append(open_learner(condition).facts.init["theta"])
        assert found[0] == found[1] != found[2]


@pytest.mark.parametrize(
    ("name", "content", "message"),
    [
        ("tokenizer.json", None, r"has no tokenizer\nhint: copy tokenizer.json or vocab.txt there"),
        ("tokenizer.json", "{}", r"the tokenizer in .* can't be loaded: "),
        ("config.json", "{}", r"config.json` names no `model_type`\nhint: give"),
        (
            "config.json",
            '{"model_type": "new"}',
            r"the configuration in .* can't be loaded: .*`new`",
        ),
        ("model.safetensors", None, r"the model in .* can't be loaded: "),
        ("model.safetensors", "half", r"the model in .* can't be loaded: "),
    ],
)
def test_a_damaged_directory_is_refused(text_condition, model, name, content, message):
    path = model("bert")
    (path / "tokenizer_config.json").unlink()
    (path / name).unlink()
    if content is not None:
        (path / name).write_text(content)
    with pytest.raises(ConfigError, match=message):
        open_learner(text_condition(model=str(path), trainable="all"))


def test_a_tokenizer_of_another_language_is_refused(model):
    with pytest.raises(ConfigError, match=r"doesn't know most words .*\nhint: use a model for"):
        Pretrained(model("bert")).tokenize(["ሰላም ለዓለም", "ᏣᎳᎩ ᎦᏬᏂᎯᏍᏗ"], 8)
