"""Classification by label words: the logit of a class is the model's own logit of its word.

A language model ends in a linear layer with a row for each token. The rows of the label words make
a small head, so the rest of the vocabulary is never computed. Masked models have some more layers
between their encoder and that one: the *transform*.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from typing import Any

import torch
from torch import Tensor, nn

from flame.errors import ConfigError, unknown
from flame.tasks.generators import seeded
from flame.tasks.text.adapter_modules import replace_at
from flame.tasks.text.pretrained import Pretrained

TRANSFORMS = {"distilbert": ("vocab_transform", "activation", "vocab_layer_norm")}
"""The modules of a transform, where a model doesn't declare them in the order of their use."""


class LabelWords:
    """The word of each class, for one model.

    before: the text of the template that leads up to the word.
    ids: the token of each word, in the order of the classes.
    """

    def __init__(
        self, pretrained: Pretrained, before: str, words: Mapping[str, str], classes: Sequence[str]
    ) -> None:
        """Raises ConfigError unless each class has a token of its own."""
        for name in words:
            if name not in classes:
                raise unknown("class", name, list(classes), " in `task.label_words`")
        if missing := [name for name in classes if name not in words]:
            what = f"`task.label_words` has no word for the class `{missing[0]}`"
            raise ConfigError(what, f"give one for each of {', '.join(classes)}")
        self._pretrained, tokenizer = pretrained, pretrained.tokenizer()
        self._mask_id = tokenizer.mask_token_id if pretrained.word_head == "MaskedLM" else None
        self.ids = [_token_of(words[name], before, tokenizer) for name in classes]
        for name, token in zip(classes, self.ids, strict=True):
            if (first := classes[self.ids.index(token)]) != name:
                what = f"the label words of `{first}` and `{name}` are the same token"
                raise ConfigError(what, "give each class a word of its own")

    def marks(self, ids: Tensor, mask: Tensor) -> Tensor:
        """Mark the mask token of each prompt (b, tokens), or for a decoder the last token."""
        if self._mask_id is None:
            return mask.where(mask.cumsum(1) == mask.sum(1, keepdim=True), 0)
        marks: Tensor = (ids == self._mask_id).long()
        if (marks.sum(1) != 1).any():
            raise ValueError("each prompt needs one mask token, in the place of `{label}`")
        return marks

    def narrow(self, model: Any) -> nn.Module:
        """Return a shallow copy of a language model that gives only the logits of the words."""
        return _with_output_layer(model, self._head(model))

    @torch.no_grad()
    def load_top(self) -> tuple[nn.Module, nn.Linear]:
        """Return the transform and the head. Raises ConfigError unless they predict the same as
        the whole model.
        """
        model, kind = self._load(), self._pretrained.kind
        head, headless = self._head(model), _with_output_layer(model, nn.Identity())
        outside = [name for name, part in model.named_children() if part is not model.base_model]
        layers = map(headless.get_submodule, TRANSFORMS.get(kind, outside))
        transform = deepcopy(nn.Sequential(*layers))
        for part in transform.modules():
            if any(part.children()) and hasattr(part, "bias"):  # the removed output layer's
                del part.bias
        ids = torch.tensor([self.ids])
        with suppress(AttributeError, RuntimeError, TypeError):  # a top that isn't such a chain
            ours = head(transform(model.base_model(input_ids=ids).last_hidden_state))
            if torch.allclose(ours, model(input_ids=ids).logits[..., self.ids], 1e-4, 1e-4):
                return transform, head
        raise ConfigError(
            f"a `{kind}` doesn't end in a plain linear layer, so label words can't become its head",
            "use `trainable: peft_lora`, which keeps the model whole",
        )

    def _load(self) -> Any:
        pretrained = self._pretrained
        with seeded(0):
            model, found = pretrained.model_with(pretrained.word_head, dtype=torch.float32)
        if found["missing_keys"]:
            raise pretrained.without_words(f"it lacks `{min(found['missing_keys'])}`")
        return model.eval().requires_grad_(False)

    @torch.no_grad()
    def _head(self, model: Any) -> nn.Linear:
        output = model.get_output_embeddings()
        if not isinstance(output, nn.Linear) or max(self.ids) >= output.out_features:
            raise ConfigError(
                f"`{self._pretrained.path}` has no plain output layer with the label words",
                "use the model's own tokenizer, and keep that layer out of `target_modules`",
            )
        head = nn.Linear(output.in_features, len(self.ids), device="meta")
        head.weight = nn.Parameter(output.weight[self.ids])
        zeros = head.weight.new_zeros(len(self.ids))
        head.bias = nn.Parameter(zeros if output.bias is None else output.bias[self.ids])
        return head.requires_grad_(False)


def _with_output_layer(model: Any, layer: nn.Module) -> nn.Module:
    output = model.get_output_embeddings()
    name = next(name for name, part in model.named_modules() if part is output)
    return replace_at(model, name.split("."), lambda _: layer)


def _token_of(word: str, before: str, tokenizer: Any) -> int:
    """Return the token of a word after the text `before`: a space there is often part of it."""
    texts = [before.removesuffix(" "), before + word, (" " if before.endswith(" ") else "") + word]
    start, whole, alone = tokenizer(texts, add_special_tokens=False).input_ids
    ids = whole[len(start) :] if whole[: len(start)] == start else alone
    if len(ids) != 1 or ids[0] == tokenizer.unk_token_id:
        pieces = ", ".join(f"`{tokenizer.decode([token])}`" for token in ids) or "nothing"
        raise ConfigError(
            f"the label word `{word}` isn't one token of this model: it becomes {pieces}",
            "choose a more common word; a space before `{label}` and capitals also matter",
        )
    return int(ids[0])
