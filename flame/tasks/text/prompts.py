"""Rows of texts in a template, as tokens.

A filled template is tokenized as one string, since a tokenizer may join characters on both sides of
a field. If it is too long, the longest text loses its last tokens, and it is tokenized again.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from flame.errors import ConfigError
from flame.system.long_loops import track
from flame.tasks.text.blocks import TokenizedTexts
from flame.tasks.text.pretrained import Pretrained
from flame.tasks.text.template import LABEL, FilledField, PromptTemplate

RowTexts = Mapping[str, str]
"""The texts of one row, by their columns."""


class PromptTokenizer:
    """Fills a template for a model. tokens: the most that a row may have."""

    def __init__(self, template: PromptTemplate, pretrained: Pretrained, tokens: int) -> None:
        """Raises ConfigError if the model can't read the template."""
        self._template, self._tokens, self._tokenizer = template, tokens, pretrained.tokenizer()
        self._has_label = LABEL in template.fields
        self._is_masked = self._has_label and pretrained.word_head == "MaskedLM"
        if not self._tokenizer.is_fast or (self._is_masked and not self._tokenizer.mask_token):
            lacking = "mask token" if self._tokenizer.is_fast else "offsets of its tokens"
            raise ConfigError(
                f"the tokenizer of `{pretrained.path}` has no {lacking}",
                "use another model, or remove `task.template`",
            )
        if self._has_label and not self._is_masked and template.fields[-1] != LABEL:
            raise ConfigError(
                f"`task.template` has `{{{template.fields[-1]}}}` after `{{label}}`, where a"
                f" `{pretrained.kind}` can't see it",
                "put `{label}` last, or use a masked model such as a RoBERTa",
            )

    def fill(self, row: RowTexts) -> tuple[str, list[FilledField]]:
        """Return the uncut text of a row, and the places of its fields."""
        label = {LABEL: self._tokenizer.mask_token} if self._is_masked else {}
        return self._template.fill({**row, **label})

    def tokenize(self, rows: Sequence[RowTexts]) -> TokenizedTexts:
        """Return ids and attention mask (2, n, tokens), and thirdly the marks of a label."""
        found = np.zeros((3 if self._has_label else 2, len(rows), self._tokens), np.int32)
        found[0] = self._tokenizer.pad_token_id
        is_cut = np.zeros(len(rows), np.bool_)
        for number, row in track(enumerate(rows), "tokenizing the texts", len(rows)):
            encoding, fields, is_cut[number] = self._fit(row)
            found[0, number, : len(encoding)] = encoding.ids
            found[1, number, : max(1, len(encoding))] = 1
            if self._has_label:
                found[2, number, self._label_place(encoding, fields)] = 1
        return TokenizedTexts(found, is_cut)

    def _fit(self, whole: RowTexts) -> tuple[Any, list[FilledField], bool]:
        """Return the tokens of a row, its fields, and whether it had to be shortened."""
        row = whole
        while True:  # each pass shortens a text, or raises
            text, fields = self.fill(row)
            (encoding,) = self._tokenizer(text, verbose=False).encodings
            if len(encoding) <= self._tokens:
                return encoding, fields, row is not whole
            row = self._shorten(row, fields, encoding.offsets)

    def _shorten(
        self, row: RowTexts, fields: Sequence[FilledField], offsets: Sequence[tuple[int, int]]
    ) -> RowTexts:
        starts = {
            name: [max(0, left - start) for left, right in offsets if start < right and left < end]
            for name, start, end in fields
            if name != LABEL
        }
        ends, excess = {}, len(offsets) - self._tokens
        while excess > 0:
            longest = max(starts, key=lambda name: len(starts[name]))
            if len(starts[longest]) <= 1:
                raise ConfigError(
                    f"`task.tokens` is {self._tokens}, which leaves no room for the texts in"
                    " `task.template`",
                    "raise `task.tokens`, or shorten the template",
                )
            ends[longest] = starts[longest].pop()
            excess -= self._template.fields.count(longest)
        return {name: text[: ends.get(name)].rstrip() for name, text in row.items()}

    def _label_place(self, encoding: Any, fields: Sequence[FilledField]) -> int:
        if self._is_masked:  # by its place, since a text may have the mask token too
            (label,) = (field for field in fields if field.name == LABEL)
            return int(encoding.char_to_token(label.start))
        written = (place for place, added in enumerate(encoding.special_tokens_mask) if not added)
        return max(written, default=0)
