"""The models, data and sizes that `bench.speed.ratios` times. The data are drawn, not loaded."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import pairwise

import numpy as np
import torch
from torch import nn
from torch.nn import functional


@dataclass(frozen=True, kw_only=True)
class Workload:
    """data: returns so many samples. samples: of a client; in the mean if they are `uneven`.

    penalty: a term that an own `fit` adds to the loss, from the logits.
    has_own_server: it is an own algorithm that keeps the default `fit`.
    baseline: the plain loop is always FedAvg, so only that one's results are compared.
    """

    model: Callable
    data: Callable
    clients: int
    cohort: int
    samples: int
    batch: int
    test: int
    rounds: int = 4
    lr: float = 0.05
    optimizer: dict = field(default_factory=lambda: {"type": "SGD"})
    epochs: int = 1
    uneven: bool = False
    channels_last: bool = False
    eval_batch: int = 1024
    penalty: Callable | None = None
    has_own_server: bool = False
    baseline: str = "fedavg"
    checked_steps: int = 12

    def first_model(self):
        torch.manual_seed(0)
        return self.model()

    def drawn(self):
        """Return training data, test data, and the rows of each client."""
        torch.manual_seed(1)
        sizes = np.full(self.clients, self.samples)
        if self.uneven:
            factors = np.random.default_rng(0).lognormal(-0.125, 0.5, self.clients)
            sizes = np.ceil(sizes * factors).astype(int)
        x, y = self.data(int(sizes.sum()) + self.test)
        rows = np.split(np.arange(sizes.sum()), sizes.cumsum()[:-1])
        return (x[self.test :], y[self.test :]), (x[: self.test], y[: self.test]), rows

    def without_shuffling(self):
        """Return a small form in which a client has one batch, so that no order can differ."""
        one_batch = {"clients": 2, "cohort": 2, "samples": self.batch, "uneven": False}
        return replace(self, **one_batch, epochs=self.checked_steps, rounds=2, test=self.eval_batch)


def mislabelled(y, classes):
    """A tenth of the labels is drawn anew, so that accuracies level off below 1."""
    return torch.where(torch.rand(len(y)) < 0.1, torch.randint(classes, y.shape), y)


def pictures(shape, classes=10, noise=1.0):
    """Each class is a coarse pattern, under noise."""

    def draw(count):
        coarse = torch.randn(classes, shape[0], 4, 4)
        y = torch.randint(classes, (count,))
        return functional.interpolate(coarse, shape[1:])[y] * 0.5 + noise * torch.randn(
            count, *shape
        ), mislabelled(y, classes)

    return draw


def texts(length, letters, classes=3):
    """Most of a text is one letter, which is its label."""

    def draw(count):
        topic = torch.randint(classes, (count,))
        x = torch.where(
            torch.rand(count, length) < 0.8, topic[:, None], torch.randint(letters, (count, length))
        )
        return x, mislabelled(topic, classes)

    return draw


def ragged_texts(longest, letters, classes):
    """Texts of 24 letters in the median, filled up with -1."""

    def draw(count):
        x, y = texts(longest, letters, classes)(count)
        lengths = torch.empty(count, 1).log_normal_(np.log(24), 0.6)
        return x.masked_fill(torch.arange(longest) > lengths, -1), y

    return draw


class Lora(nn.Module):
    def __init__(self, inputs, outputs, rank):
        super().__init__()
        self.base = nn.Linear(inputs, outputs).requires_grad_(False)
        self.a, self.b = nn.Linear(inputs, rank, bias=False), nn.Linear(rank, outputs, bias=False)
        nn.init.zeros_(self.b.weight)

    def forward(self, x):
        return self.base(x) + 2 * self.b(self.a(x))


class Layer(nn.Module):
    def __init__(self, width, heads, rank):
        super().__init__()
        self.heads = heads
        self.k, self.o = nn.Linear(width, width), nn.Linear(width, width)
        self.mlp = nn.Sequential(
            nn.Linear(width, 4 * width), nn.GELU(), nn.Linear(4 * width, width)
        )
        self.before, self.between = nn.LayerNorm(width), nn.LayerNorm(width)
        self.requires_grad_(False)
        self.q, self.v = Lora(width, width, rank), Lora(width, width, rank)

    def forward(self, x):
        h = self.before(x)
        q, k, v = (
            each(h).unflatten(2, (self.heads, -1)).transpose(1, 2)
            for each in (self.q, self.k, self.v)
        )
        x = x + self.o(functional.scaled_dot_product_attention(q, k, v).transpose(1, 2).flatten(2))
        return x + self.mlp(self.between(x))


class Transformer(nn.Module):
    def __init__(self, words, width, depth, rank, classes):
        super().__init__()
        self.words = nn.Embedding(words, width).requires_grad_(False)
        self.layers = nn.Sequential(*(Layer(width, width // 64, rank) for _ in range(depth)))
        self.head = nn.Linear(width, classes)

    def forward(self, x):
        return self.head(self.layers(self.words(x)).mean(1))


class TrimmingTransformer(Transformer):
    """Cuts a batch to its longest text, so that its products have ever new shapes."""

    def forward(self, x):
        return super().forward(x[:, (x >= 0).any(0)].clamp(min=0))


class Block(nn.Module):
    def __init__(self, inputs, outputs, norm):
        super().__init__()
        stride = 1 if inputs == outputs else 2
        self.conv1, self.norm1 = nn.Conv2d(inputs, outputs, 3, stride, 1, bias=False), norm(outputs)
        self.conv2, self.norm2 = nn.Conv2d(outputs, outputs, 3, 1, 1, bias=False), norm(outputs)
        self.skip = nn.Sequential()
        if stride > 1:
            self.skip = nn.Sequential(
                nn.Conv2d(inputs, outputs, 1, stride, bias=False), norm(outputs)
            )

    def forward(self, x):
        out = functional.relu(self.norm1(self.conv1(x)))
        return functional.relu(self.norm2(self.conv2(out)) + self.skip(x))


def resnet(widths, norm):
    stem = nn.Conv2d(3, widths[0], 3, 1, 1, bias=False), norm(widths[0]), nn.ReLU()
    blocks = [Block(*both, norm) for both in pairwise([widths[0], *widths])]
    return nn.Sequential(
        *stem, *blocks, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(widths[-1], 10)
    )


class CharLstm(nn.Module):
    def __init__(self, letters, width, depth):
        super().__init__()
        self.letters = nn.Embedding(letters, 8)
        self.lstm = nn.LSTM(8, width, depth, batch_first=True)
        self.head = nn.Linear(width, letters)

    def forward(self, x):
        return self.head(self.lstm(self.letters(x))[0][:, -1])


def perceptron(*widths):
    layers = [each for both in pairwise(widths) for each in (nn.Linear(*both), nn.ReLU())]
    return nn.Sequential(nn.Flatten(), *layers[:-1])


def lenet():
    return nn.Sequential(
        *(
            nn.Conv2d(1, 6, 5),
            nn.ReLU(),
            nn.MaxPool2d(2),
            nn.Conv2d(6, 16, 5),
            nn.ReLU(),
            nn.MaxPool2d(2),
        ),
        *perceptron(256, 120, 84, 10),
    )


class ColourCnn(nn.Module):
    """The CNN of FedAvg's paper, written with `view`, which rules out channels-last."""

    def __init__(self):
        super().__init__()
        self.conv1, self.conv2 = nn.Conv2d(3, 32, 5), nn.Conv2d(32, 64, 5)
        self.fc1, self.fc2 = nn.Linear(1600, 512), nn.Linear(512, 10)

    def forward(self, x):
        x = functional.max_pool2d(functional.relu(self.conv1(x)), 2)
        x = functional.max_pool2d(functional.relu(self.conv2(x)), 2)
        return self.fc2(functional.relu(self.fc1(x.view(x.size(0), -1))))


GREY, MOMENTUM = pictures((1, 28, 28)), {"type": "SGD", "momentum": 0.9}
PERCEPTRON = Workload(
    model=partial(perceptron, 784, 200, 200, 10),
    data=GREY,
    clients=20,
    cohort=10,
    samples=600,
    batch=10,
    test=5000,
    rounds=6,
)
TINY = Workload(
    model=partial(perceptron, 784, 10),
    data=GREY,
    clients=500,
    cohort=100,
    samples=25,
    batch=10,
    test=2000,
    rounds=25,
    lr=0.02,
    uneven=True,
)
WORKLOADS = {
    "lenet": replace(
        PERCEPTRON,
        model=lenet,
        cohort=5,
        batch=32,
        test=3000,
        lr=0.02,
        optimizer=MOMENTUM,
        channels_last=True,
        eval_batch=256,
    ),
    "colour-cnn": Workload(
        model=ColourCnn,
        data=pictures((3, 32, 32)),
        clients=10,
        cohort=3,
        samples=200,
        batch=10,
        test=600,
        eval_batch=64,
    ),
    "resnet": Workload(
        model=partial(resnet, [16, 32, 64], partial(nn.GroupNorm, 2)),
        data=pictures((3, 32, 32), 2, 0.5),
        clients=6,
        cohort=2,
        samples=192,
        batch=32,
        test=384,
        lr=0.03,
        optimizer=MOMENTUM,
        channels_last=True,
        eval_batch=64,
        checked_steps=3,
    ),
    "perceptron": PERCEPTRON,
    "tiny-clients": TINY,
    "short-jobs": replace(TINY, model=PERCEPTRON.model, clients=1000, cohort=300, rounds=8),
    "char-lstm": Workload(
        model=partial(CharLstm, 80, 256, 2),
        data=texts(40, 80),
        clients=6,
        cohort=2,
        samples=100,
        batch=10,
        test=200,
        lr=0.003,
        optimizer={"type": "Adam"},
        eval_batch=100,
        checked_steps=3,
    ),
    "lora": Workload(
        model=partial(Transformer, 1000, 256, 3, 8, 4),
        data=texts(48, 1000, 4),
        clients=6,
        cohort=2,
        samples=32,
        batch=8,
        test=64,
        lr=0.002,
        optimizer={"type": "AdamW"},
        eval_batch=32,
        checked_steps=3,
    ),
    "ragged-lora": Workload(
        model=partial(TrimmingTransformer, 1000, 256, 3, 8, 4),
        data=ragged_texts(200, 1000, 4),
        clients=12,
        cohort=2,
        samples=28,
        batch=8,
        test=32,
        lr=0.002,
        optimizer={"type": "AdamW"},
        eval_batch=32,
        checked_steps=3,
    ),
    "own-fit": replace(
        PERCEPTRON,
        model=partial(perceptron, 784, 128, 10),
        batch=20,
        rounds=10,
        penalty=lambda logits: 0.01 * logits.square().mean(),
    ),
    "own-server": replace(PERCEPTRON, rounds=4, has_own_server=True),
    "sparse": Workload(
        model=lambda: nn.Sequential(nn.EmbeddingBag(40_000, 32, sparse=True), nn.Linear(32, 3)),
        data=texts(10, 40_000),
        clients=100,
        cohort=20,
        samples=100,
        batch=20,
        test=1000,
        rounds=8,
        lr=0.3,
    ),
    "fedbuff": replace(TINY, baseline="fedbuff"),
    "ditto": replace(TINY, baseline="ditto", rounds=12),
    "wide-momentum": Workload(
        model=partial(perceptron, 784, 3000, 3000, 10),
        data=GREY,
        clients=6,
        cohort=3,
        samples=128,
        batch=32,
        test=256,
        lr=0.01,
        optimizer=MOMENTUM,
        eval_batch=256,
        checked_steps=3,
    ),
}
