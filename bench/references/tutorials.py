"""Ten tasks in the manner of public tutorials, each against its own plain evaluation loop.

python -m bench.references.tutorials

Each keeps the conventions of its model: how it returns outputs, pads, masks and reduces. Models are
tiny and data are synthetic. A task trains for three rounds. Then the last row of its curve is
compared with a loop over `run.model()`, which scores one sample at a time with scikit-learn.
"""

import tempfile
import warnings
from math import isclose
from typing import Any

import numpy as np
import torch
import transformers
from sklearn.metrics import accuracy_score, r2_score
from torch import Tensor, nn
from torch.nn import functional
from torch.nn.utils.rnn import pad_sequence

import flame
from flame.store.rundir import RunDir
from flame.tasks.task import TaskWarning

TRAINED, ROWS = 64, 101
BERT: dict[str, Any] = {"hidden_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2}


class Tutorial(flame.Task):
    def sample(self, row: int) -> Any:
        raise NotImplementedError

    def plain(self, model: nn.Module, samples: list[Any]) -> dict[str, float]:
        """Return the right value of `loss`, and of the score under its name."""
        raise NotImplementedError

    def samples(self) -> list[Any]:
        torch.manual_seed(0)
        return [self.sample(row) for row in range(ROWS)]

    def train(self) -> list[Any]:
        return self.samples()[:TRAINED]

    def test(self) -> list[Any]:
        return self.samples()[TRAINED:]


def by_class(pairs: list[tuple[Tensor, Tensor]], **options: Any) -> dict[str, float]:
    """pairs: logits (n, C) and labels (n,) of each sample, without padding."""
    logits, y = map(torch.cat, zip(*pairs, strict=True))
    loss = functional.cross_entropy(logits, y, **options)
    return {"loss": float(loss), "accuracy": accuracy_score(y, logits.argmax(1))}


def words(row: int) -> Tensor:
    return (torch.randint(1, 3, (4 + row % 6,)).cumsum(0) + row) % 9 + 3


class BagNet(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.embed, self.out = nn.EmbeddingBag(12, 8, sparse=True), nn.Linear(8, 4)

    def forward(self, text: Tensor, offsets: Tensor) -> Any:
        return self.out(self.embed(text, offsets))


class NewsByBag(Tutorial):
    """PyTorch's text classification: one flat tensor of tokens, with offsets."""

    def model(self) -> nn.Module:
        return BagNet()

    def sample(self, row: int) -> Any:
        text = words(row)
        return text, text[0] % 4

    def collate(self, samples: list[Any]) -> Any:
        texts, labels = zip(*samples, strict=True)
        offsets = torch.tensor([0, *map(len, texts[:-1])]).cumsum(0)
        return torch.cat(texts), offsets, torch.stack(labels)

    def loss(self, outputs: Any, y: Any) -> Any:
        return nn.CrossEntropyLoss()(outputs, y)

    def plain(self, model: nn.Module, samples: list[Any]) -> dict[str, float]:
        return by_class([(model(text, torch.tensor([0])), y[None]) for text, y in samples])


class TranslatorNet(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.embed, self.out = nn.Embedding(12, 8), nn.Linear(8, 12)
        self.core = nn.Transformer(8, 2, 1, 1, 16)

    def forward(self, source: Tensor, target: Tensor) -> Any:
        causal = torch.ones(len(target), len(target)).triu(1).bool()
        masks = {"src_key_padding_mask": source.T == 1, "memory_key_padding_mask": source.T == 1}
        return self.out(self.core(self.embed(source), self.embed(target), tgt_mask=causal, **masks))


class Translation(Tutorial):
    """PyTorch's translation with `nn.Transformer`: time comes first, and the padding is 1."""

    def model(self) -> nn.Module:
        return TranslatorNet()

    def sample(self, row: int) -> Any:
        source = words(row)
        return source, source.flip(0)

    def collate(self, samples: list[Any]) -> Any:
        source, target = (
            pad_sequence([*rows], padding_value=1) for rows in zip(*samples, strict=True)
        )
        return source, target[:-1], target[1:]

    def loss(self, outputs: Any, y: Any) -> Any:
        return functional.cross_entropy(outputs.reshape(-1, 12), y.reshape(-1), ignore_index=1)

    def plain(self, model: nn.Module, samples: list[Any]) -> dict[str, float]:
        return by_class([(model(x[:, None], y[:-1, None])[:, 0], y[1:]) for x, y in samples])


class PointNet(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.turn, self.lift, self.out = nn.Linear(3, 9), nn.Conv1d(3, 8, 1), nn.Linear(8, 3)
        self.norm = nn.BatchNorm1d(8)

    def forward(self, points: Tensor) -> Any:
        turn = self.turn(points.mean(2)).view(-1, 3, 3) + torch.eye(3)
        return self.out(self.norm(self.lift(turn @ points)).amax(2)).log_softmax(1), turn


class Points(Tutorial):
    """PointNet: log-probabilities beside a matrix, with a penalty that keeps it orthogonal."""

    def model(self) -> nn.Module:
        return PointNet()

    def sample(self, row: int) -> Any:
        return torch.randn(3, 10) + row % 3, torch.tensor([row % 3])

    def loss(self, outputs: Any, y: Any) -> Any:
        logs, turn = outputs
        penalty = (turn @ turn.mT - torch.eye(3)).norm(dim=(1, 2)).mean()
        return functional.nll_loss(logs, y[:, 0]) + 0.001 * penalty

    def plain(self, model: nn.Module, samples: list[Any]) -> dict[str, float]:
        found = [(model(x[None]), y) for x, y in samples]
        loss = np.mean([float(self.loss(outputs, y[None])) for outputs, y in found])
        return by_class([(outputs[0], y) for outputs, y in found]) | {"loss": float(loss)}


class TwoHeads(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.body, self.head = nn.Conv2d(3, 6, 3, padding=1), nn.Conv2d(6, 4, 1)
        self.aux = nn.Conv2d(6, 4, 1)

    def forward(self, x: Tensor) -> Any:
        features = self.body(x).relu()
        return {"aux": self.aux(features), "out": self.head(features)}


class Segmentation(Tutorial):
    """torchvision's segmentation recipe: a dict with an auxiliary head, and 255 for borders."""

    def model(self) -> nn.Module:
        return TwoHeads()

    def sample(self, row: int) -> Any:
        x = torch.randn(3, 6, 6)
        return x, torch.where(x[0].abs() < 0.2, 255, (x > 0).sum(0))

    def loss(self, outputs: Any, y: Any) -> Any:
        losses = {
            name: functional.cross_entropy(x, y, ignore_index=255) for name, x in outputs.items()
        }
        return losses["out"] + 0.5 * losses["aux"]

    def plain(self, model: nn.Module, samples: list[Any]) -> dict[str, float]:
        def scored(name: str) -> dict[str, float]:
            found = [(model(x[None])[name][0].movedim(0, -1), y) for x, y in samples]
            return by_class([(logits[y != 255], y[y != 255]) for logits, y in found])

        return scored("out") | {"loss": scored("out")["loss"] + 0.5 * scored("aux")["loss"]}


class Twins(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.encode, self.out = nn.Linear(5, 6), nn.Linear(12, 1)

    def forward(self, left: Tensor, right: Tensor) -> Any:
        return self.out(torch.cat([self.encode(left), self.encode(right)], 1).relu()).sigmoid()


class Siamese(Tutorial):
    """PyTorch's siamese example: two inputs, a sigmoid, `squeeze` and `BCELoss`."""

    def model(self) -> nn.Module:
        return Twins()

    def sample(self, row: int) -> Any:
        return torch.randn(5), torch.randn(5) + row % 2, torch.tensor(float(row % 2))

    def loss(self, outputs: Any, y: Any) -> Any:
        return nn.BCELoss()(outputs.squeeze(), y)

    def plain(self, model: nn.Module, samples: list[Any]) -> dict[str, float]:
        chances = torch.cat([model(left[None], right[None])[0] for left, right, _ in samples])
        y = torch.stack([sample[2] for sample in samples])
        loss = functional.binary_cross_entropy(chances, y)
        return {"loss": float(loss), "accuracy": accuracy_score(y, chances > 0.5)}


class SuperResolution(Tutorial):
    """PyTorch's super-resolution example: a pixel shuffle, and the squared error of pictures."""

    def model(self) -> nn.Module:
        return nn.Sequential(nn.Conv2d(1, 4, 3, padding=1), nn.PixelShuffle(2))

    def sample(self, row: int) -> Any:
        sharp = torch.rand(1, 6, 6)
        return functional.avg_pool2d(sharp, 2), sharp

    def loss(self, outputs: Any, y: Any) -> Any:
        return nn.MSELoss()(outputs, y)

    def plain(self, model: nn.Module, samples: list[Any]) -> dict[str, float]:
        found = torch.stack([model(x[None]).flatten() for x, _ in samples])
        y = torch.stack([sharp.flatten() for _, sharp in samples])
        r2 = r2_score(y, found, multioutput="variance_weighted")
        return {"loss": float(functional.mse_loss(found, y)), "r2": r2}


class MultipleChoice(Tutorial):
    """transformers' multiple choice: inputs (b, choices, tokens), and the model's own loss."""

    def model(self) -> nn.Module:
        config = transformers.BertConfig(**BERT, intermediate_size=16, vocab_size=12)
        return transformers.BertForMultipleChoice(config)

    def sample(self, row: int) -> Any:
        ids = torch.randint(3, 12, (4, 6))
        ids[row % 4, 1:4] = 2
        return {"input_ids": ids, "labels": torch.tensor(row % 4)}

    def plain(self, model: nn.Module, samples: list[Any]) -> dict[str, float]:
        return by_class(
            [(model(row["input_ids"][None]).logits, row["labels"][None]) for row in samples]
        )


class Questions(Tutorial):
    """transformers' question answering: two columns of labels, with names of their own."""

    def model(self) -> nn.Module:
        config = transformers.BertConfig(**BERT, intermediate_size=16, vocab_size=12)
        return transformers.BertForQuestionAnswering(config)

    def sample(self, row: int) -> Any:
        ids, start = torch.randint(3, 12, (8,)), row % 5
        ids[start], ids[start + 2] = 1, 2
        return {"input_ids": ids, "start_positions": start, "end_positions": start + 2}

    def plain(self, model: nn.Module, samples: list[Any]) -> dict[str, float]:
        batches = [{name: torch.as_tensor(row[name])[None] for name in row} for row in samples]
        return {"loss": float(np.mean([float(model(**batch).loss) for batch in batches]))}


class Students(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.teacher, self.student = nn.Linear(6, 5).requires_grad_(False), nn.Linear(6, 5)

    def forward(self, x: Tensor) -> Any:
        with torch.no_grad():
            taught = self.teacher(x)
        return taught, self.student(x)


class Distillation(Tutorial):
    """PyTorch's distillation: a frozen teacher's logits come first, and the loss has two terms."""

    def model(self) -> nn.Module:
        return Students()

    def sample(self, row: int) -> Any:
        x = torch.randn(6)
        return x, x[:5].argmax()

    def loss(self, outputs: Any, y: Any) -> Any:
        targets, logs = (outputs[0] / 2).softmax(-1), (outputs[1] / 2).log_softmax(-1)
        soft = (targets * (targets.log() - logs)).sum() / len(logs) * 2**2
        return 0.25 * soft + 0.75 * functional.cross_entropy(outputs[1], y)

    def plain(self, model: nn.Module, samples: list[Any]) -> dict[str, float]:
        found = [(model(x[None]), y[None]) for x, y in samples]
        loss = np.mean([float(self.loss(outputs, y)) for outputs, y in found])
        return by_class([(outputs[1], y) for outputs, y in found]) | {"loss": float(loss)}


class Listener(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.listen, self.out = nn.GRU(4, 8, batch_first=True), nn.Linear(8, 6)

    def forward(self, frames: Tensor) -> Any:
        return self.out(self.listen(frames)[0]).log_softmax(2).transpose(0, 1)


class Speech(Tutorial):
    """Speech recognition with CTC: time first, and labels with two tensors of lengths."""

    def model(self) -> nn.Module:
        return Listener()

    def sample(self, row: int) -> Any:
        return torch.randn(9 + row % 4, 4), torch.randint(1, 6, (2 + row % 3,))

    def collate(self, samples: list[Any]) -> Any:
        frames, texts = zip(*samples, strict=True)
        lengths = [torch.tensor([*map(len, rows)]) for rows in (frames, texts)]
        return pad_sequence([*frames], True), (pad_sequence([*texts], True), *lengths)

    def loss(self, outputs: Any, y: Any) -> Any:
        return nn.CTCLoss()(outputs, *y)

    def plain(self, model: nn.Module, samples: list[Any]) -> dict[str, float]:
        batches = [self.collate([sample]) for sample in samples]
        return {"loss": float(np.mean([float(self.loss(model(x), y)) for x, y in batches]))}


def compare(task: Tutorial) -> None:
    sizes: dict[str, Any] = {
        "clients": 2,
        "buffer_size": 2,
        "concurrency": 2,
        "eval": {"batch_size": 10},
    }
    method = flame.FedAvg(lr=0.2, batch_size=8)
    condition = flame.Condition(task=task, method=method, stop={"rounds": 3}, **sizes)
    with tempfile.TemporaryDirectory() as runs, warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", TaskWarning)
        run = flame.run(condition, runs=runs)
        last = run.curve().row(-1, named=True)
        meta = RunDir(run.path).telemetry.frame("run_meta").row(0, named=True)
        with torch.no_grad():
            plain = task.plain(run.model(), task.test())
    plain["neg_loss"] = -plain["loss"]
    pairs = {"loss": last["loss"], meta["score"]: last["score"]}
    is_equal = all(isclose(value, plain[name], rel_tol=1e-4) for name, value in pairs.items())
    shown = "  ".join(f"{name} {value:.4f} ({plain[name]:.4f})" for name, value in pairs.items())
    print(f"{type(task).__name__:16} {'equal' if is_equal else 'DIFFERENT':10} {shown}")
    print(f"    {meta['summary']}")
    for warning in caught:
        if warning.category is TaskWarning:
            print(f"    warning: {warning.message}")


if __name__ == "__main__":
    from bench.references import (
        tutorials,  # a task has to be in a module that other processes can import
    )

    for kind in tutorials.Tutorial.__subclasses__():
        compare(kind())
