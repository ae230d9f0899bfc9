"""Usual workloads of federated learning, on random data of their shapes."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import cache, partial
from typing import Any

import torch
from torch import Tensor, nn

import flame
from flame import networks

CLIENTS, TEST_ROWS = 40, 10_000


class Letters(nn.Module):
    """The LSTM of LEAF's Shakespeare."""

    def __init__(self) -> None:
        super().__init__()
        self.embed, self.out = nn.Embedding(80, 8), nn.Linear(256, 80)
        self.lstm = nn.LSTM(8, 256, 2, batch_first=True)

    def forward(self, x: Tensor) -> Any:
        return self.out(self.lstm(self.embed(x))[0][:, -1])


class Adapted(nn.Module):
    """DistilBERT with LoRA, and random weights."""

    def __init__(self) -> None:
        from peft import LoraConfig, get_peft_model
        from transformers import DistilBertConfig, DistilBertForSequenceClassification

        super().__init__()
        base = DistilBertForSequenceClassification(DistilBertConfig(num_labels=4))
        lora = LoraConfig(r=8, target_modules=["q_lin", "v_lin"], task_type="SEQ_CLS")
        self.inner = get_peft_model(base, lora)

    def forward(self, x: Tensor) -> Any:
        return self.inner(input_ids=x).logits


def perceptron() -> nn.Module:
    hidden = nn.Linear(784, 200), nn.ReLU(), nn.Linear(200, 200), nn.ReLU()
    return nn.Sequential(nn.Flatten(), *hidden, nn.Linear(200, 10))


@dataclass
class Workload:
    """rows: of a client. words: of the vocabulary, if the inputs are tokens."""

    model: Callable[[], nn.Module]
    shape: tuple[int, ...]
    classes: int
    rows: int
    batch: int
    epochs: int = 1
    cohort: int = 10
    words: int = 0
    optimizer: Mapping[str, Any] = field(default_factory=lambda: {"type": "SGD"})
    lr: float = 0.01


MOMENTUM = {"type": "SGD", "momentum": 0.9, "weight_decay": 5e-4}
MNIST, CIFAR = (1, 28, 28), (3, 32, 32)
GROUP_NORM = partial(nn.GroupNorm, 2)
WORKLOADS = {
    "perceptron": Workload(perceptron, MNIST, 10, 600, 10),
    "lenet": Workload(partial(networks.cnn, *CIFAR, 10), CIFAR, 10, 512, 32, 5, optimizer=MOMENTUM),
    "femnist": Workload(partial(networks.femnist_cnn, *MNIST, 62), MNIST, 62, 240, 20, cohort=20),
    "resnet20": Workload(partial(networks.resnet20, 3, 10, GROUP_NORM), CIFAR, 10, 512, 32),
    "resnet18": Workload(
        partial(networks.resnet18, 3, 10), CIFAR, 10, 512, 64, 2, optimizer=MOMENTUM
    ),
    "lstm": Workload(Letters, (80,), 80, 200, 10, words=80, lr=0.8),
    "lora": Workload(
        Adapted, (128,), 4, 160, 16, words=30_000, optimizer={"type": "AdamW"}, lr=0.001
    ),
}


@cache
def drawn(name: str, count: int) -> tuple[Tensor, Tensor]:
    """Return so many inputs and labels."""
    work, draws = WORKLOADS[name], torch.Generator().manual_seed(count)
    make = partial(torch.randint, work.words) if work.words else torch.rand
    x = make((count, *work.shape), generator=draws)
    return x, torch.randint(work.classes, (count,), generator=draws)


class Drawn(flame.Task):
    name: str
    test_rows: int = 100

    def model(self) -> nn.Module:
        return WORKLOADS[self.name].model()

    def train(self) -> tuple[Tensor, Tensor]:
        return drawn(self.name, CLIENTS * WORKLOADS[self.name].rows)

    def test(self) -> tuple[Tensor, Tensor]:
        return drawn(self.name, self.test_rows)


class DefaultFit(flame.Algorithm):
    """FedAvg as an algorithm."""


class OwnFit(flame.Algorithm):
    """The same with the loop written out."""

    def fit(self, client: Any) -> None:
        for x, y in client.batches():
            client.step(client.loss(client.model(x), y))
