"""Ten architectures that no price was fitted to, each as a task and a method."""

from typing import NamedTuple

import torch
import transformers as hf
from peft import LoraConfig, get_peft_model
from torch import nn

import flame

CLASSES, WORDS = 10, 2000


class CharLstm(nn.Module):
    def __init__(self):
        super().__init__()
        self.words, self.head = nn.Embedding(WORDS, 96), nn.Linear(2 * 320, CLASSES)
        self.layers = nn.LSTM(96, 320, 2, batch_first=True, bidirectional=True)

    def forward(self, x):
        return self.head(self.layers(self.words(x))[0][:, -1])


class TextCnn(nn.Module):
    def __init__(self):
        super().__init__()
        self.words, self.head = nn.Embedding(WORDS, 300), nn.Linear(3 * 200, CLASSES)
        self.filters = nn.ModuleList(nn.Conv1d(300, 200, width) for width in (3, 4, 5))

    def forward(self, x):
        x = self.words(x).transpose(1, 2)
        return self.head(torch.cat([layer(x).relu().amax(2) for layer in self.filters], 1))


def vgg():
    layers, inputs = [], 3
    for width in (64, 128, 256, 512):
        for _ in range(1 + (width > 128)):
            layers += [nn.Conv2d(inputs, width, 3, padding=1), nn.BatchNorm2d(width), nn.ReLU()]
            inputs = width
        layers.append(nn.MaxPool2d(2))
    return nn.Sequential(*layers, nn.Flatten(), nn.Linear(2048, CLASSES))


def wide_mlp():
    layers = [part for _ in range(3) for part in (nn.Linear(2000, 2000), nn.Tanh())]
    return nn.Sequential(*layers, nn.Linear(2000, CLASSES))


def of_transformers(head, kind, **sizes):
    config = hf.AutoConfig.for_model(kind, num_labels=CLASSES, **sizes)
    return getattr(hf, f"AutoModelFor{head}Classification").from_config(config)


def text_model(kind, **sizes):
    return of_transformers("Sequence", kind, vocab_size=WORDS, pad_token_id=0, **sizes)


def qwen_with_lora():
    sizes = {"hidden_size": 448, "intermediate_size": 1216, "num_hidden_layers": 6}
    base = text_model("qwen2", num_attention_heads=7, num_key_value_heads=1, **sizes)
    return get_peft_model(base, LoraConfig(task_type="SEQ_CLS", r=16, target_modules="all-linear"))


def roberta():
    sizes = {"hidden_size": 256, "intermediate_size": 1024, "num_hidden_layers": 4}
    return text_model("roberta", num_attention_heads=4, **sizes)


class Case(NamedTuple):
    """shape: of a batch; one of two axes has token ids, unless `is_dense`."""

    build: object
    shape: tuple[int, ...]
    optimizer: str = "SGD"
    is_dense: bool = False

    def batch(self, size=None):
        shape = (size or self.shape[0], *self.shape[1:])
        is_text = len(shape) == 2 and not self.is_dense
        x = torch.randint(3, WORDS, shape) if is_text else torch.randn(shape)
        return x, torch.arange(shape[0]) % CLASSES


CASES = {
    "bidirectional LSTM": Case(CharLstm, (32, 60)),
    "text CNN": Case(TextCnn, (64, 100), "Adam"),
    "VGG": Case(vgg, (32, 3, 32, 32)),
    "wide MLP": Case(wide_mlp, (128, 2000), "Adam", is_dense=True),
    "RegNet (grouped)": Case(
        lambda: of_transformers(
            "Image", "regnet", depths=[1, 2, 4, 2], hidden_sizes=[48, 96, 208, 448], groups_width=16
        ),
        (16, 3, 128, 128),
    ),
    "ConvNeXt": Case(
        lambda: of_transformers(
            "Image", "convnext", depths=[2, 2, 4, 2], hidden_sizes=[48, 96, 192, 384]
        ),
        (8, 3, 128, 128),
    ),
    "MobileNet V1": Case(lambda: of_transformers("Image", "mobilenet_v1"), (8, 3, 128, 128)),
    "Swin": Case(
        lambda: of_transformers("Image", "swin", embed_dim=48, depths=[2, 2, 2, 2]),
        (4, 3, 224, 224),
    ),
    "RoBERTa": Case(roberta, (16, 128), "AdamW"),
    "Qwen2 with LoRA": Case(qwen_with_lora, (8, 96), "AdamW"),
}
FORWARD_GRADIENTS = {"RoBERTa": "central_difference", "VGG": "forward_ad"}


class Architecture(flame.Task):
    name: str

    def model(self):
        return CASES[self.name].build()

    def train(self):
        return CASES[self.name].batch()

    def test(self):
        return CASES[self.name].batch(2)


def condition(name, hardware, estimator=None):
    """One client takes one step, or measures the slope along one probe."""
    case = CASES[name]
    method = {"type": "local_sgd", "optimizer": case.optimizer, "steps": 1}
    if estimator:
        method = {"type": "forward_gradient", "estimator": estimator, "up": "seeds"}
    return flame.Condition(
        task=Architecture(name=name),
        method=method | {"batch_size": case.shape[0]},
        hardware=hardware,
        **dict.fromkeys(("clients", "buffer_size", "concurrency"), 1),
        stop={"rounds": 1},
    )
