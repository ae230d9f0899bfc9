"""Rows for a text network, and its trainable weights."""

from types import SimpleNamespace

import numpy as np
import torch
import transformers
from pydantic import TypeAdapter

from flame.tasks.text import Trainable
from flame.tasks.text.adapter_modules import insert_modules, trainable_names
from flame.tasks.text.network import Classifier, Network


def trainable(type: str, **settings: int) -> Trainable:
    return TypeAdapter(Trainable).validate_python({"type": type, **settings})


def rows(count: int = 5, tokens: int = 16) -> tuple[np.ndarray, np.ndarray]:
    rng = np.random.default_rng(2)
    lengths = rng.integers(3, tokens + 1, count)
    mask = (np.arange(tokens) < lengths[:, None]).astype(np.int32)
    return (rng.integers(1000, 20000, (count, tokens)) * mask).astype(np.int32), mask


def start_of(network: Network) -> np.ndarray:
    trained = map(network.top.get_parameter, network.layout.names)
    return torch.nn.utils.parameters_to_vector(trained).detach().numpy()


def theta_of(network: Network) -> "torch.Tensor":
    generator = np.random.default_rng(3)
    return torch.tensor(
        (start_of(network) + 0.1 * generator.standard_normal(start_of(network).size)).astype(
            np.float32
        )
    )


def count(kind: str, config, part: str, classes: int = 4, **rest) -> int:
    """Return the number of trainable parameters of an architecture, from its configuration."""
    pretrained = SimpleNamespace(kind=kind, layers=config.num_hidden_layers)
    chosen = trainable(part, **rest)
    with torch.device("meta"):
        encoder = transformers.AutoModel.from_config(
            config, **({} if kind == "distilbert" else {"add_pooling_layer": False})
        )
        hidden = getattr(config, "hidden_size", None) or config.dim
        top = Classifier(
            insert_modules(encoder, pretrained, chosen),
            torch.nn.Linear(hidden, classes),
            from_ids=True,
        )
    named = dict(top.named_parameters())
    return sum(named[name].numel() for name in trainable_names(top, pretrained, chosen))
