"""An encoder that computes nothing for padding.

The tokens of all rows go through the layers as one sequence (1, n, hidden). Only attention has to
know the rows, so it spreads queries, keys and values to (b, heads, longest, width), and back.
With fast kernels it takes one row at a time instead, which needs no padding but rounds otherwise.
"""

from copy import copy
from types import SimpleNamespace
from typing import Any, NamedTuple

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn
from torch.nn.functional import scaled_dot_product_attention

from flame.tasks.text.adapter_modules import replace_children

ATTENTION, ATTENTION_BY_ROW = "flame_packed", "flame_packed_by_row"


def longest(mask: NDArray[np.int32]) -> int:
    """Return the number of columns of a mask (b, tokens) up to the last that any row uses."""
    return int(np.flatnonzero(mask.any(0))[-1]) + 1


class Packing(NamedTuple):
    """Where the n tokens of a batch are. The layers pass it on as their attention mask.

    mask: (b, tokens), true for a token.
    places: (n,) of each token in the flattened batch.
    sources: (b, tokens) the token at each place; any one for padding.
    """

    mask: Tensor
    places: Tensor
    sources: Tensor

    @classmethod
    def of(cls, mask: Tensor) -> "Packing":
        flat = mask.flatten()
        sources = (flat.cumsum(0) - 1).clamp(min=0).view_as(mask)
        return cls(mask.bool(), flat.nonzero().flatten(), sources)

    def pack(self, x: Tensor) -> Tensor:
        """(b, tokens, ...) to (1, n, ...)."""
        return x.flatten(0, 1).index_select(0, self.places)[None]

    def first(self, x: Tensor) -> Tensor:
        """(1, n, ...) to the first token of each row, (1, b, ...)."""
        return x.index_select(1, self.sources[:, 0])

    def spread(self, x: Tensor) -> Tensor:
        """(1, n, ...) to (b, tokens, ...)."""
        return x[0].index_select(0, self.sources.flatten()).view(*self.mask.shape, *x.shape[2:])


class Packed(nn.Module):
    """Replaces an encoder of `adapter_modules.STACKS`, under the same parameter names.

    stack: name of its module that has the layers.
    first_only: its last layer gives only the first token of each row, and so does the encoder.
    by_row: compute attention for one row at a time, with torch's fused kernel.
    """

    def __init__(
        self, encoder: nn.Module, stack: str, first_only: bool = False, by_row: bool = False
    ) -> None:
        from transformers import AttentionInterface

        super().__init__()
        AttentionInterface.register(ATTENTION, _attend)
        AttentionInterface.register(ATTENTION_BY_ROW, _attend_by_row)
        attention = ATTENTION_BY_ROW if by_row else ATTENTION
        self._modules, self._stack = _with_attention(encoder, attention)._modules, stack
        self._first_only = first_only

    def forward(
        self,
        attention_mask: Tensor,
        input_ids: Tensor | None = None,
        inputs_embeds: Tensor | None = None,
        **types: Tensor,
    ) -> SimpleNamespace:
        """inputs_embeds: activations below the first layer that the encoder has."""
        if inputs_embeds is None:
            inputs_embeds = self.get_submodule("embeddings")(input_ids=input_ids, **types)
        packing = Packing.of(attention_mask)
        x = packing.pack(inputs_embeds)
        for layer in self.get_submodule(f"{self._stack}.layer").children():
            x = layer(x, packing)
        if self._first_only:
            return SimpleNamespace(last_hidden_state=x.transpose(0, 1))
        return SimpleNamespace(last_hidden_state=packing.spread(x))


def _with_attention(module: nn.Module, attention: str) -> nn.Module:
    children = {name: _with_attention(child, attention) for name, child in module.named_children()}
    new: Any = replace_children(module, children)
    if hasattr(new, "config"):
        new.config = copy(new.config)
        new.config._attn_implementation = attention
    return new  # type: ignore[no-any-return]


def _attend(
    module: nn.Module, query: Tensor, key: Tensor, value: Tensor, rows: Packing, **options: Any
) -> tuple[Tensor, None]:
    """(1, heads, n, width) each, to (1, n, heads, width)."""
    q, k, v = (rows.spread(each.transpose(1, 2)).transpose(1, 2) for each in (query, key, value))
    scores = (q @ k.mT * options["scaling"]).masked_fill(~rows.mask[:, None, None], -np.inf)
    return rows.pack((scores.softmax(-1) @ v).transpose(1, 2)), None


def _attend_by_row(
    module: nn.Module, query: Tensor, key: Tensor, value: Tensor, rows: Packing, **options: Any
) -> tuple[Tensor, None]:
    """Like `_attend`."""
    lengths = [int(count) for count in rows.mask.sum(1)]  # older torch has no `tolist` in `jvp`
    by_row = [tokens.transpose(1, 2).split_with_sizes(lengths, 1) for tokens in (query, key, value)]
    mixed = []
    for row in zip(*by_row, strict=True):
        q, k, v = (tokens.transpose(1, 2) for tokens in row)
        attended = scaled_dot_product_attention(q, k, v, scale=options["scaling"])
        mixed.append(attended.transpose(1, 2))
    return torch.cat(mixed, 1), None


# ---- The last layer of a packed encoder whose head reads only the first token of each row.
#
# The other tokens are still needed as keys and values. Their queries, attention and feed-forward
# block aren't, which is five sixths of the layer.


class FirstTokenLayer(nn.Module):
    """Replaces a layer of `adapter_modules.STACKS`, under the same parameter names."""

    def __init__(self, layer: nn.Module, heads: int) -> None:
        super().__init__()
        self._modules, self._heads = layer._modules, heads

    def forward(self, x: Tensor, rows: Packing) -> Tensor:
        """All tokens (1, n, hidden) to the first ones (1, b, hidden)."""
        layer: Any = self
        first = rows.first(x)
        if "ffn" in self._modules:  # DistilBERT
            maps = layer.attention
            mixed = self._attend(maps.q_lin(first), maps.k_lin(x), maps.v_lin(x), rows)
            middle = layer.sa_layer_norm(maps.out_lin(mixed) + first)
            return layer.output_layer_norm(layer.ffn(middle) + middle)  # type: ignore[no-any-return]
        maps = layer.attention.self
        mixed = self._attend(maps.query(first), maps.key(x), maps.value(x), rows)
        middle = layer.attention.output(mixed, first)
        return layer.output(layer.intermediate(middle), middle)  # type: ignore[no-any-return]

    def _attend(self, query: Tensor, key: Tensor, value: Tensor, rows: Packing) -> Tensor:
        """query (1, b, hidden), key and value (1, n, hidden), to (1, b, hidden)."""
        queries = torch.unflatten(query[0], -1, (self._heads, 1, -1))  # (b, heads, 1, width)
        keys = torch.unflatten(rows.spread(key), -1, (self._heads, -1)).transpose(1, 2)
        values = torch.unflatten(rows.spread(value), -1, (self._heads, -1)).transpose(1, 2)
        scores = queries @ keys.mT * queries.shape[-1] ** -0.5
        weights = scores.masked_fill(~rows.mask[:, None, None], -np.inf).softmax(-1)
        attended: Tensor = (weights @ values).flatten(1)[None]
        return attended
