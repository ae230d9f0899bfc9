"""The text classifier: encoder, pooling, linear head.

Everything below the first trainable parameter is frozen, so the network is cut there:

    below(ids, mask) -> x         frozen; it never changes, so `tasks.text.prefix_cache` keeps it
    top(x, mask) -> logits        the rest, which the torch task trains

    stage             x                                   when
    `pooled`          features (b, hidden)                head
    `layer k`         activations (b, tokens, hidden)     the last layers train: k is the first that
                                                          does
    `feed-forward k`  (b, tokens, 2 hidden)               adapters of the last layers: the output of
                                                          the feed-forward block of layer k, and the
                                                          residual beside it
    `tokens`          ids (b, tokens): nothing is kept    all layers train, or an architecture that
                                                          can't be cut

`flame.tasks.text.adapter_modules` says which parameters train, and what is inserted for that. Both
parts may also take marks (`flame.tasks.text.inputs`). With label words, the model's transform of
the marked token stands in for the pooling (`flame.tasks.text.label_words`).
"""

from collections.abc import Sequence
from copy import deepcopy
from functools import cached_property
from typing import Any, Self

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn

from flame.errors import ConfigError
from flame.tasks.device import Device
from flame.tasks.kernels import Kernels
from flame.tasks.pytorch.norm_layers import norms_among
from flame.tasks.text.adapter_modules import (
    STACKS,
    Adapted,
    first_layer,
    initial,
    insert_modules,
    replace_at,
    replace_children,
    trainable_names,
)
from flame.tasks.text.label_words import LabelWords
from flame.tasks.text.packed_encoder import FirstTokenLayer, Packed, longest
from flame.tasks.text.pretrained import Pretrained
from flame.tasks.text.trainable import Trainable
from flame.vectors import Layout

INSIDE = ("bert", "roberta", "xlm-roberta")
"""Architectures that are cut inside a layer, below its adapter. All that are packed are too."""


def pool(x: Tensor, mask: Tensor, pooling: str = "mean") -> Tensor:
    """What the head reads: (b, tokens, hidden) to (b, hidden)."""
    if pooling == "first":
        return x[:, 0]
    if pooling == "first_relu":
        return x[:, 0].relu()
    weight = mask.unsqueeze(-1).to(x.dtype)
    return (x * weight).sum(1) / weight.sum(1)


class Classifier(nn.Module):
    """The part above the cut.

    encoder: the layers that train; None if only the head does.
    transform: between the encoder and a head of label words; None for another head.
    """

    def __init__(
        self,
        encoder: nn.Module | None,
        head: nn.Module,
        from_ids: bool,
        pooling: str = "mean",
        transform: nn.Module | None = None,
    ) -> None:
        super().__init__()
        self.pooling = pooling
        self.encoder = encoder
        self.transform = transform
        self.head = head
        self._from = "input_ids" if from_ids else "inputs_embeds"

    def train(self, mode: bool = True) -> Self:
        """Leave dropout off: the cached layers below have none either."""
        super().train(False)
        self.training = mode
        return self

    def forward(self, x: Tensor, mask: Tensor, marks: Tensor | None = None) -> Tensor:
        """Logits (b, classes)."""
        if self.encoder is not None:
            x = self.features(self.encode(x, mask, marks), mask, marks)
        return self.head(x)  # type: ignore[no-any-return]

    def encode(self, x: Tensor, mask: Tensor, marks: Tensor | None = None) -> Tensor:
        """The activations (b, tokens, hidden) after the encoder."""
        assert self.encoder is not None
        inputs = {self._from: x, "attention_mask": mask}
        if marks is not None and self.transform is None:
            inputs["token_type_ids"] = marks
        return self.encoder(**inputs).last_hidden_state  # type: ignore[no-any-return]

    def features(self, encoded: Tensor, mask: Tensor, marks: Tensor | None = None) -> Tensor:
        """What the head reads of these activations, (b, hidden)."""
        if self.transform is None:
            return pool(encoded, mask, self.pooling)
        assert marks is not None
        return self.transform(pool(encoded, marks))  # type: ignore[no-any-return]


class Network:
    """A pretrained encoder and a head of `classes`, cut below the first trainable parameter.

    seed: of what starts random.
    texts: ids and mask (2, n, tokens) that the encoder is tried on when it is loaded.
    trims: compute no padding (`tasks.text.packed_encoder`), or else none beyond the longest row.
    pooling, init: as in `flame.Text`.
    kernels: of the part below the cut.
    words: the label words that the head starts from; None for a new head.
    """

    def __init__(
        self,
        pretrained: Pretrained,
        trainable: Trainable,
        classes: int,
        seed: int = 0,
        device: Device = Device(),  # noqa: B008
        texts: Sequence[NDArray[np.int32]] = (),
        trims: bool = False,
        pooling: str = "mean",
        init: str = "zero",
        kernels: Kernels = Kernels(),  # noqa: B008
        words: LabelWords | None = None,
    ) -> None:
        """Raises ConfigError when `trainable` or `texts` don't fit the model."""
        self._pretrained, self._trainable, self.device = pretrained, trainable, device
        self._seed, self._texts = seed, texts
        self._pooling, self._kernels = pooling, kernels
        self.words = words
        self._transform: nn.Module | None
        self._transform, head = words.load_top() if words else (None, _zeros(pretrained, classes))
        self._head_sizes = head.in_features, head.out_features
        self.cut = first_layer(pretrained, trainable)
        self._trims, kind = trims, pretrained.kind
        self._packs = trims and kind in STACKS and not pretrained.config.get("is_decoder")
        self._inside = trainable.type == "adapter" and (
            self._packs or (self.cut is not None and kind in INSIDE)
        )
        if self._inside:
            self.cut = self.cut or 0
        self.stage = _stage(trainable, self.cut, self._inside)
        top = None
        if trainable.type != "head":
            top = insert_modules(self._layers(self.cut, None), pretrained, trainable)
            if self._inside:
                top = replace_at(top, self._layer(self.cut), AboveFeedForward)
            is_cut_in_last = self._inside and self.cut == pretrained.layers - 1
            top = self._packed(top, has_last_layer=not is_cut_in_last)
        self.top = device.hold(self._classifier(top, head, self.cut is None))
        chosen = trainable_names(self.top, pretrained, trainable)
        held = {name: device.get(values) for name, values in self.top.named_parameters()}
        shapes = tuple(tuple(held[name].shape) for name in chosen)
        self.layout = Layout(chosen, shapes, norms=norms_among(chosen, self.top))
        theta = initial(held, self.layout, seed, init)
        for name, part, shape in self.layout.slices():
            parameter = self.top.get_parameter(name).requires_grad_()
            device.copy(theta[part].reshape(shape), parameter.detach())

    def below(
        self, ids: NDArray[np.int32], mask: NDArray[np.int32], *marks: NDArray[np.int32]
    ) -> NDArray[np.generic]:
        """x of a batch of b rows; ids, mask (b, tokens). Bits depend on b."""
        if self.stage == "tokens":
            return ids
        width = longest(mask) if self._trims else mask.shape[1]
        with torch.no_grad():
            masks = [self.device.put(each[:, :width]) for each in (mask, *marks)]
            x = self._frozen.encode(self.device.put(ids[:, :width], torch.int64), *masks)
            if self.stage == "pooled":
                return self.device.get(self._frozen.features(x, *masks).contiguous())
        # The cache puts batches together from rows of others, so all have one width.
        return np.pad(self.device.get(x), ((0, 0), (0, mask.shape[1] - width), (0, 0)))

    def uncut(self) -> Classifier:
        """Return a new classifier from token ids, in which the same parameters train."""
        encoder = self._pretrained.encoder(self._seed)
        encoder = insert_modules(encoder, self._pretrained, self._trainable)
        whole = self._classifier(encoder, nn.Linear(*self._head_sizes), from_ids=True)
        for name in self.layout.names:
            whole.get_parameter(name).requires_grad_()
        return whole

    def _classifier(self, encoder: nn.Module | None, head: nn.Module, from_ids: bool) -> Classifier:
        transform = None if encoder is None else deepcopy(self._transform)
        return Classifier(encoder, head, from_ids, self._pooling, transform).eval()

    @cached_property
    def _frozen(self) -> Classifier:
        """The part below the cut."""
        lower = self._packed(self._lower(), has_last_layer=self.stage == "pooled")
        self._kernels.applied_to(lower)
        return self.device.hold(self._classifier(lower, nn.Identity(), from_ids=True))

    def _packed(self, encoder: nn.Module, has_last_layer: bool) -> nn.Module:
        """has_last_layer: whether the attention of the model's last layer is in this part."""
        if not self._packs:
            return encoder
        first_only = has_last_layer and self._pooling != "mean"
        if first_only:
            heads: int = encoder.config.num_attention_heads  # type: ignore[union-attr, assignment]
            last = self._layer(self._pretrained.layers - 1)
            encoder = replace_at(encoder, last, lambda layer: FirstTokenLayer(layer, heads))
        by_row = self._kernels.product is not None
        return Packed(encoder, STACKS[self._pretrained.kind], first_only, by_row)

    @cached_property
    def _whole_encoder(self) -> nn.Module:
        encoder = self._pretrained.encoder(self._seed)
        if len(self._texts):
            self._pretrained.try_on(encoder, *self._texts)
            if self._pooling != "mean":
                self._check_first_token(encoder)
        return self.device.hold(encoder)

    @torch.no_grad()
    def _check_first_token(self, encoder: nn.Module) -> None:
        """Raise ConfigError if the first token doesn't see the others, as in a decoder."""
        first_tokens = []
        for ids in (torch.arange(3, 5)[None], torch.arange(3, 6, 2)[None]):  # 3 4, and 3 5
            encoded = encoder(input_ids=ids, attention_mask=torch.ones_like(ids)).last_hidden_state
            first_tokens.append(encoded[0, 0])
        if torch.equal(*first_tokens):
            raise ConfigError(
                f"`task.pooling` is `{self._pooling}`, but in a `{self._pretrained.kind}` the first"
                " token doesn't see the rest of a text",
                "use `pooling: mean`, or an encoder such as a BERT",
            )

    def _lower(self) -> nn.Module:
        if self.stage == "pooled":
            return self._whole_encoder
        if not self._inside:
            return self._layers(0, self.cut)
        lower, last = self._layers(0, (self.cut or 0) + 1), self._layer(self.cut)
        if self._pretrained.kind == "distilbert":
            return replace_at(lower, last, BelowDistilAdapter)
        return replace_at(lower, [*last, "output"], BelowAdapter)

    def _layers(self, start: int | None, stop: int | None) -> nn.Module:
        """The encoder with layers start to stop only, sharing the weights; from layer 1 on it takes
        activations for embeddings.
        """
        encoder = self._whole_encoder
        if start is None or (start, stop) == (0, None):
            return encoder
        stack = STACKS[self._pretrained.kind]
        layers = getattr(encoder, stack).layer
        kept = {
            name: layer
            for name, layer in layers.named_children()
            if start <= int(name) < (stop or len(layers))
        }
        cut = replace_at(
            encoder, [stack, "layer"], lambda layers: replace_children(layers, kept, only=True)
        )
        return replace_children(cut, {"embeddings": GivenActivations()}) if start else cut

    def _layer(self, number: int | None) -> list[str]:
        return [STACKS[self._pretrained.kind], "layer", str(number)]


def _zeros(pretrained: Pretrained, classes: int) -> nn.Linear:
    head = nn.Linear(pretrained.hidden, classes).requires_grad_(False)
    nn.init.zeros_(head.weight)
    nn.init.zeros_(head.bias)
    return head


def _stage(trainable: Trainable, cut: int | None, inside: bool) -> str:
    if trainable.type == "head":
        return "pooled"
    return "tokens" if cut is None else f"feed-forward {cut}" if inside else f"layer {cut}"


class GivenActivations(nn.Module):
    """Replaces the embeddings above a cut: returns the activations given as `inputs_embeds`."""

    def forward(self, *given: Tensor | None, **named: Tensor | int | None) -> Tensor:
        """The one floating tensor among the arguments."""
        return next(
            x for x in (*given, *named.values()) if isinstance(x, Tensor) and x.is_floating_point()
        )


class BelowAdapter(nn.Module):
    """Replaces BERT's output block where the network is cut below its adapter: returns the output
    of its linear map, and the residual beside it.
    """

    def __init__(self, output: nn.Module) -> None:
        super().__init__()
        self.dense = output.dense

    def forward(self, hidden: Tensor, residual: Tensor) -> Tensor:
        """(b, tokens, inner), (b, tokens, hidden) to (b, tokens, 2 hidden)."""
        return torch.cat([self.dense(hidden), residual], -1)  # type: ignore[operator]


class BelowDistilAdapter(nn.Module):
    """The same for DistilBERT, which has no output block: replaces its whole layer."""

    def __init__(self, layer: Any) -> None:
        super().__init__()
        self.layer = layer

    def forward(self, x: Tensor, mask: Any) -> Tensor:
        """(b, tokens, hidden) to (b, tokens, 2 hidden)."""
        x = self.layer.sa_layer_norm(self.layer.attention(x, mask)[0] + x)
        return torch.cat([self.layer.ffn(x), x], -1)


class AboveFeedForward(nn.Module):
    """Replaces the layer above that cut: adapter, residual, LayerNorm."""

    def __init__(self, layer: nn.Module) -> None:
        super().__init__()
        is_bert = hasattr(layer, "output")
        self._adapted = "output.dense" if is_bert else "ffn.lin2"
        self._norm = "output.LayerNorm" if is_bert else "output_layer_norm"
        for name, _, _ in (each.partition(".") for each in (self._adapted, self._norm)):
            self.add_module(name, layer.get_submodule(name))

    def forward(self, x: Tensor, *unused: Tensor | None, **unused_too: Tensor | None) -> Tensor:
        """(b, tokens, 2 hidden) to (b, tokens, hidden).

        The halves are copied: kernels may round differently with a stride.
        """
        given, residual = (half.contiguous() for half in x.chunk(2, -1))
        adapted = self.get_submodule(self._adapted)
        if isinstance(adapted, Adapted):  # otherwise the adapter is at the norm
            given = adapted.after(given)
        return self.get_submodule(self._norm)(given + residual)  # type: ignore[no-any-return]
