"""Random tasks in the forms that people write, each with its result from a plain loop.

The reference scores all test samples in one batch with scikit-learn, and uses nothing of flame.
"""

import random
from dataclasses import dataclass
from functools import partial

import torch
from sklearn.metrics import accuracy_score, r2_score
from torch import nn
from torch.nn import functional

from tests.tasks.pytorch.tasks import task

ROWS, TRAINED, CLASSES, LENGTH, WIDTH = 90, 30, 4, 5, 6
WRAPPINGS = {
    "bare": (lambda features, scores: scores, lambda outputs: outputs),
    "first": (lambda features, scores: (scores, features), lambda outputs: outputs[0]),
    "last": (lambda features, scores: (features, scores), lambda outputs: outputs[1]),
    "named": (lambda features, scores: {"z": features, "logits": scores}, lambda o: o["logits"]),
    "nested": (lambda features, scores: (features, {"head": scores}), lambda o: o[1]["head"]),
}
"""How a model returns its scores, and how its loss takes them out."""
BY_CLASS = ("classes", "tokens", "one-hot floats", "one-hot integers")
YES_OR_NO = ("binary floats", "binary integers", "several labels")


class Net(nn.Module):
    def __init__(self, form):
        super().__init__()
        self.form = form
        self.body, self.head = nn.Linear(3, WIDTH), nn.Linear(WIDTH, form.outputs)

    def forward(self, x, labels=None):
        form, features = self.form, self.body(x).tanh()
        scores = self.head(features)
        if form.ending == "logarithms":
            scores = scores.log_softmax(-1)
        elif form.ending != "logits":
            scores = scores.softmax(-1) if form.labels in BY_CLASS else scores.sigmoid()
            scores = scores.clamp(1e-6, 1 - 1e-6) if form.ending == "clamped" else scores
        if form.owner == "model":
            loss = None if labels is None else form.loss(scores, labels)
            return {"z": features, "scores": scores, "loss": loss}
        return WRAPPINGS[form.wrapping][0](features, scores)


@dataclass
class Form:
    """owner: of the loss; the task, the model, or flame."""

    seed: int
    labels: str
    owner: str
    wrapping: str
    ending: str
    ignored: int | None
    reduction: str
    batch_size: int

    @classmethod
    def drawn(cls, seed):
        choose = random.Random(seed).choice
        labels = choose([*BY_CLASS, "classes", "tokens", *YES_OR_NO, "values"])
        owner = choose(["task", "task", "task", "model", "flame"])
        endings = ["logits", "logits", "probabilities", "clamped"]
        endings += ["logarithms"] if labels in BY_CLASS else []
        ignored = [None]
        if labels in ("classes", "tokens"):
            ignored += [-100] if owner == "flame" else [-100, 0, 2, 255, -1]
        elif labels in ("several labels", "values") and owner != "flame":
            ignored += [-1]
        reductions = {"flame": ["mean"], "model": ["mean", "sum"], "task": ["mean", "sum", "each"]}
        is_weighted = labels in ("classes", "tokens") and owner == "task"
        return cls(
            seed,
            labels,
            owner,
            choose([*WRAPPINGS]),
            "logits" if labels == "values" else choose(endings),
            choose(ignored),
            choose(reductions[owner] + ["weighted"] * is_weighted),
            choose([1, 3, 7, 16, 1000]),
        )

    @property
    def outputs(self):
        return 1 if self.labels in ("binary floats", "binary integers", "values") else CLASSES

    @property
    def has_probabilities(self):
        return self.ending in ("probabilities", "clamped")

    def data(self):
        draw = torch.Generator().manual_seed(self.seed)
        x = torch.randn((ROWS, LENGTH, 3) if self.labels == "tokens" else (ROWS, 3), generator=draw)
        y = torch.randint(CLASSES, x.shape[:-1], generator=draw)
        y = {
            "one-hot floats": functional.one_hot(y, CLASSES).float(),
            "one-hot integers": functional.one_hot(y, CLASSES),
            "binary floats": (y[:, None] % 2).float(),
            "binary integers": y[:, None] % 2,
            "several labels": torch.randint(2, (ROWS, CLASSES), generator=draw).float(),
            "values": torch.randn(ROWS, 1, generator=draw),
        }.get(self.labels, y)
        if self.ignored is not None:
            y[torch.rand(y.shape, generator=draw) < 0.25] = self.ignored
        return x, y

    def counts(self, y):
        return torch.ones_like(y).bool() if self.ignored is None else y != self.ignored

    def loss(self, scores, y):
        if self.labels in BY_CLASS:
            y = y.argmax(1) if self.labels.startswith("one-hot") else y
        counts = self.counts(y)
        weights, y = counts.float(), y * counts
        if self.labels in BY_CLASS:
            logs = scores.log() if self.has_probabilities else scores.log_softmax(-1)
            terms = functional.nll_loss(logs.movedim(-1, 1), y, reduction="none")
            weights = weights * (1 + 2 * y) if self.reduction == "weighted" else weights
        elif self.labels == "values":
            terms = (scores - y) ** 2
        elif self.has_probabilities:
            terms = functional.binary_cross_entropy(scores, y.float(), reduction="none")
        else:
            terms = functional.binary_cross_entropy_with_logits(scores, y.float(), reduction="none")
        if self.reduction == "each":
            return (terms * weights).view(len(y), -1).sum(1)
        return (terms * weights).sum() / (1 if self.reduction == "sum" else weights.sum())

    def task(self):
        x, y = self.data()
        parts = {
            "model": partial(Net, self),
            "train": lambda: (x[:TRAINED], y[:TRAINED]),
            "test": lambda: (x[TRAINED:], y[TRAINED:]),
        }
        if self.owner == "task":
            parts["loss"] = lambda outputs, y: self.loss(WRAPPINGS[self.wrapping][1](outputs), y)
        return task(**parts)

    @torch.no_grad()
    def plain(self, model):
        """Return the test loss, per sample if it is a sum, and the score."""
        x, y = (values[TRAINED:] for values in self.data())
        outputs = model(x)
        scores = (
            outputs["scores"] if self.owner == "model" else WRAPPINGS[self.wrapping][1](outputs)
        )
        loss = float(self.loss(scores, y).mean()) / (len(y) if self.reduction == "sum" else 1)
        y = y.argmax(1) if self.labels.startswith("one-hot") else y
        counts = self.counts(y)
        if self.labels == "values":
            return loss, r2_score(y[counts], scores[counts])
        cut = 0.5 if self.has_probabilities else 0
        predicted = scores.argmax(-1) if self.labels in BY_CLASS else scores > cut
        return loss, accuracy_score(y[counts], predicted[counts])
