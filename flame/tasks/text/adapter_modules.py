"""Which parameters of a pretrained encoder train, and the small modules that are inserted for that.

    part       what trains, beside the head of classes x (hidden + 1)        parameters of one layer
    `head`     nothing
    `bitfit`   every bias, those of LayerNorms included (BitFit, ACL'22)     BERT: 8 hidden + inner
    `lora`     query and value + alpha/r up(down(x)) (LoRA, ICLR'22)         4 r hidden
    `adapter`  y + up(gelu(down(y))) on what the feed-forward block gives,   (2 width + 1) hidden
               before its residual and LayerNorm (Houlsby et al., ICML'19)    + width
               or, with `reads: layer_norm`, that LayerNorm of a sum s becomes
               norm(s + up(gelu(down(norm(s)))))
    `all`      everything

`last_layers: n` says in which encoder layers; 0 stands for all of them, and for `bitfit` and `all`
for the embeddings too. `up` starts at zero, so that the model starts as the pretrained one. `down`
starts uniform within 1/sqrt(its inputs), from a derived seed. With `init: normal` both, and the
head, start from N(0, 0.02^2) instead, as in BERT. The encoder's own parameters are
shared and never changed: inserting a module copies only the modules above it, and those shallowly.
"""

from collections.abc import Callable, Mapping, Sequence
from copy import copy
from math import sqrt

import numpy as np
from numpy.typing import NDArray
from torch import Tensor, nn
from torch.nn.functional import gelu, relu

from flame.core.rng import derive
from flame.errors import ConfigError
from flame.tasks.text import trainable as kinds
from flame.tasks.text.pretrained import Pretrained
from flame.tasks.text.trainable import Trainable
from flame.vectors import Layout

STACKS = {
    "bert": "encoder",
    "roberta": "encoder",
    "xlm-roberta": "encoder",
    "distilbert": "transformer",
}
"""Name of the module that has the list `layer`. These architectures can be cut between layers."""
ATTENTION = {"distilbert": ("attention.q_lin", "attention.v_lin")}
FEED_FORWARD = {"distilbert": "ffn.lin2"}
"""The linear maps in a layer that lora and adapter are added to. Others have BERT's names:"""
BERT_ATTENTION, BERT_FEED_FORWARD = ("attention.self.query", "attention.self.value"), "output.dense"
LAST_NORM, BERT_LAST_NORM = {"distilbert": "output_layer_norm"}, "output.LayerNorm"
INNER = ("down", "up")
ACTIVATIONS: dict[str, Callable[[Tensor], Tensor]] = {"gelu": gelu, "relu": relu}
NORMAL_SD = 0.02


class Lora(nn.Module):
    """A linear map with a low-rank addition: base(x) + scale up(down(x))."""

    def __init__(self, base: nn.Module, rank: int, scale: float) -> None:
        super().__init__()
        inputs, outputs = _shape(base)
        self.base, self._scale = base, scale
        self.down, self.up = (
            nn.Linear(inputs, rank, bias=False),
            nn.Linear(rank, outputs, bias=False),
        )

    def forward(self, x: Tensor) -> Tensor:
        """(..., inputs) to (..., outputs)."""
        return self.base(x) + self._scale * self.up(self.down(x))  # type: ignore[no-any-return]


class Adapted(nn.Module):
    """A linear map followed by a bottleneck beside an identity."""

    def __init__(self, base: nn.Module, width: int, activation: str = "gelu") -> None:
        super().__init__()
        hidden = _shape(base)[1]
        self.base, self._activation = base, activation
        self.down, self.up = nn.Linear(hidden, width), nn.Linear(width, hidden)

    def forward(self, x: Tensor) -> Tensor:
        """(..., inputs) to (..., hidden)."""
        return self.after(self.base(x))

    def after(self, y: Tensor) -> Tensor:
        """The bottleneck on y (..., hidden), the output of the linear map."""
        return y + self.up(ACTIVATIONS[self._activation](self.down(y)))  # type: ignore[no-any-return]


class AdaptedNorm(nn.Module):
    """A layer norm whose input gains what a bottleneck makes of its output."""

    def __init__(self, base: nn.Module, width: int, activation: str) -> None:
        super().__init__()
        assert isinstance(base, nn.LayerNorm)
        (hidden,) = base.normalized_shape
        self.base, self._activation = base, activation
        self.down, self.up = nn.Linear(hidden, width), nn.Linear(width, hidden)

    def forward(self, x: Tensor) -> Tensor:
        """(..., hidden) to (..., hidden)."""
        addition = self.up(ACTIVATIONS[self._activation](self.down(self.base(x))))
        return self.base(x + addition)  # type: ignore[no-any-return]


def insert_modules(encoder: nn.Module, pretrained: Pretrained, trainable: Trainable) -> nn.Module:
    """The encoder (or its upper layers) with the modules that `trainable` needs.

    Raises ConfigError for an architecture where their place isn't known.
    """
    kind = pretrained.kind
    if trainable.type not in ("lora", "adapter"):
        return encoder
    if kind not in STACKS:
        raise ConfigError(
            f"`trainable` is `{trainable.type}`, which has no place in a `{kind}`",
            "use `trainable: head`, `bitfit`, `all`, or `peft_lora`, which fits any model",
        )
    places: tuple[str, ...]
    if not isinstance(trainable, kinds.Adapter):
        places = ATTENTION.get(kind, BERT_ATTENTION)
    elif trainable.reads == "layer_norm":
        places = (LAST_NORM.get(kind, BERT_LAST_NORM),)
    else:
        places = (FEED_FORWARD.get(kind, BERT_FEED_FORWARD),)
    for number, _ in encoder.get_submodule(f"{STACKS[kind]}.layer").named_children():
        if int(number) >= (first_layer(pretrained, trainable) or 0):
            for place in places:
                encoder = replace_at(
                    encoder,
                    [STACKS[kind], "layer", number, *place.split(".")],
                    lambda base: _wrap(base, trainable),
                )
    return encoder


def replace_at(
    module: nn.Module, path: Sequence[str], change: Callable[[nn.Module], nn.Module]
) -> nn.Module:
    """A shallow copy with `change` applied to the descendant at `path`."""
    if not path:
        return change(module)
    return replace_children(
        module, {path[0]: replace_at(getattr(module, path[0]), path[1:], change)}
    )


def replace_children(
    module: nn.Module, children: dict[str, nn.Module], only: bool = False
) -> nn.Module:
    """A shallow copy that shares every parameter, with these children replaced.

    only: drop the other children.
    """
    new = copy(module)
    new._modules = dict(children if only else {**module._modules, **children})
    return new


def first_layer(pretrained: Pretrained, trainable: Trainable) -> int | None:
    """The first encoder layer that trains, where the network is cut; None where it isn't cut
    between layers.
    """
    kind, count = pretrained.kind, trainable.last_layers
    if trainable.type == "head":
        return None
    layers = pretrained.layers
    if count and kind not in STACKS:
        raise ConfigError(
            f"`trainable.last_layers` is {count}, but layers of a `{kind}` can't be told apart",
            "give 0, for all of them",
        )
    if count > layers:
        raise ConfigError(
            f"`trainable.last_layers` is {count}, but the model has {layers}",
            f"give at most {layers}, or 0 for all of them",
        )
    return layers - count if 0 < count < layers else None


def trainable_names(
    top: nn.Module, pretrained: Pretrained, trainable: Trainable
) -> tuple[str, ...]:
    """Names of the trainable parameters, in the order in which theta holds them: from below, then
    the head.
    """
    names = [name for name, _ in top.named_parameters()]
    head = tuple(name for name in names if name.startswith("head."))
    if trainable.type == "head":
        return head
    chosen = [
        name for name in names if name.startswith("encoder.") and _trains(name, trainable.type)
    ]
    if not chosen:
        raise ConfigError(
            f"`trainable` is `{trainable.type}`, and a `{pretrained.kind}` such as"
            f" `{pretrained.path}` has no biases",
            "use `trainable: head` or `all`",
        )
    if trainable.last_layers:
        inside = f"encoder.{STACKS[pretrained.kind]}.layer."
        first = first_layer(pretrained, trainable) or 0
        chosen = [
            name
            for name in chosen
            if name.startswith(inside) and int(name.removeprefix(inside).split(".")[0]) >= first
        ]
    transform = (name for name in names if name.startswith("transform."))
    return (*chosen, *(name for name in transform if _trains(name, trainable.type)), *head)


def initial(
    held: Mapping[str, NDArray[np.float32]], layout: Layout, seed: int, init: str = "zero"
) -> NDArray[np.float32]:
    """theta (p,) of model version 0: pretrained values, and for inserted modules `up` zero and
    `down` random.

    held: the model's parameters by name.
    init: `normal` draws the matrices of inserted modules and of the head.
    """
    theta = np.empty(layout.size, np.float32)
    for name, part, shape in layout.slices():
        *_, module, kind = ("", *name.split("."))
        if init == "normal" and kind == "weight" and (module in INNER or name == "head.weight"):
            draw = np.random.Generator(np.random.Philox(key=derive(seed, "init", name)))
            theta[part] = draw.normal(0, NORMAL_SD, part.stop - part.start)
        elif module not in INNER:
            theta[part] = held[name].ravel()
        elif (module, kind) == ("down", "weight"):
            draw = np.random.Generator(np.random.Philox(key=derive(seed, "init", name)))
            theta[part] = draw.uniform(-1, 1, part.stop - part.start) / sqrt(shape[1])
        else:
            theta[part] = 0
    return theta


def _trains(name: str, part: str) -> bool:
    if part == "bitfit":
        return name.endswith("bias")
    return part == "all" or name.split(".")[-2] in INNER


def _wrap(base: nn.Module, trainable: Trainable) -> nn.Module:
    new: nn.Module
    if isinstance(trainable, kinds.Lora):
        new = Lora(base, trainable.r, trainable.alpha / trainable.r)
    else:
        assert isinstance(trainable, kinds.Adapter)
        wrapper = AdaptedNorm if trainable.reads == "layer_norm" else Adapted
        new = wrapper(base, trainable.width, trainable.activation)
    return new.requires_grad_(False).eval()


def _shape(linear: nn.Module) -> tuple[int, int]:
    assert isinstance(linear, nn.Linear)
    return linear.in_features, linear.out_features
