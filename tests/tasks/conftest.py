"""Fixtures: a small generated data set of texts, and small random models with a real tokenizer."""

from collections.abc import Callable
from pathlib import Path
from shutil import copy

import numpy as np
import pytest

from flame.config import Condition
from flame.data.corpora.fednlp import Corpus, write_corpus
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import open_learner
from flame.tasks.text.pretrained import locate
from tests.tasks.text.stored_partitions import ensure_partition

WORDS = (
    "oil",
    "profit",
    "wheat",
    "ship",
    "rate",
    "bank",
    "tonnes",
    "shares",
    "trade",
    "dollar",
    "said",
    "the",
    "of",
    "a",
)
SIZES = {
    "hidden_size": 32,
    "num_hidden_layers": 3,
    "num_attention_heads": 2,
    "intermediate_size": 64,
    "max_position_embeddings": 80,
}


@pytest.fixture(scope="session")
def texts(tmp_path_factory) -> Path:
    """A data folder with the set `small`.

    It has 160 training and 40 test texts with four labels, divided among 4 clients.
    """
    folder = tmp_path_factory.mktemp("data")
    rng, n = np.random.default_rng(1), 200
    labels = rng.integers(0, 4, n)
    lines = [
        " ".join([WORDS[label], *rng.choice(WORDS, int(rng.integers(3, 30)))]) for label in labels
    ]
    (folder / "small").mkdir()
    data = folder / "small" / "small_data.h5"
    write_corpus(
        data,
        Corpus(
            lines, labels, ("a", "b", "c", "d"), np.arange(n), np.arange(160), np.arange(160, n)
        ),
    )
    ensure_partition(data, "uniform", 4)
    return folder


@pytest.fixture(scope="session")
def tiny(tmp_path_factory) -> Callable[[str], Path]:
    """Return the directory of a random model of some architecture.

    It has 3 layers that are 32 wide, and MiniLM's tokenizer.
    """
    import torch
    import transformers

    made: dict[str, Path] = {}

    def make(kind: str) -> Path:
        if kind not in made:
            torch.manual_seed(1)
            config = transformers.AutoConfig.for_model(
                kind, vocab_size=30522, pad_token_id=0, **_sizes(kind)
            )
            made[kind] = tmp_path_factory.mktemp(kind)
            transformers.AutoModel.from_config(config).save_pretrained(made[kind])
            for name in ("tokenizer.json", "tokenizer_config.json", "vocab.txt"):
                copy(locate("minilm").path / name, made[kind])
        return made[kind]

    return make


def _sizes(kind: str) -> dict[str, int]:
    if kind == "distilbert":
        return {
            "dim": 32,
            "n_layers": 3,
            "n_heads": 2,
            "hidden_dim": 64,
            "max_position_embeddings": 80,
        }
    return SIZES | ({"embedding_size": 16} if kind == "albert" else {})


@pytest.fixture
def tiny_learner(text_condition, tiny) -> Callable[..., Learner]:
    """Return a learner on `small` with a random model.

    Keywords are those of `text_condition`; `prefix_cache` is for the learner.
    """

    def make(kind: str = "bert", *, prefix_cache: bool = True, **changes) -> Learner:
        return open_learner(
            text_condition(model=str(tiny(kind)), **{"method": "backprop"} | changes),
            prefix_cache=prefix_cache,
        )

    return make


@pytest.fixture
def text_condition(texts, monkeypatch) -> Callable[..., Condition]:
    """Return a condition on `small`. Keywords replace its fields, or those of its task."""
    monkeypatch.setenv("FLAME_DATA", str(texts))

    def make(**changes) -> Condition:
        task = {"type": "text", "data": "small", "tokens": 16}
        task |= {
            name: changes.pop(name)
            for name in ("data", "model", "tokens", "trainable")
            if name in changes
        }
        plain = {
            "task": task,
            "clients": 4,
            "buffer_size": 2,
            "concurrency": 4,
            "stop": {"cycles": 2},
            "eval": {"rows": 40},
        }
        return Condition.model_validate(plain | changes)

    return make
