"""What a classifier reads of a prepared data set: one text, a pair, or a filled template.

Rows become token ids and an attention mask, each (n, tokens). Some have *marks* of the same shape:

    a template with `{label}`     1 at the token whose activations predict the label word
    a pair                        the token types, if the tokenizer has them, as BERT's does
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property
from hashlib import blake2b
from typing import Any

import numpy as np
from numpy.typing import NDArray

from flame.data.corpora.storage import Prepared
from flame.errors import ConfigError
from flame.system.long_loops import track
from flame.tasks.text.block_tokenizer import TokenizedTexts
from flame.tasks.text.data.token_ids import MARK
from flame.tasks.text.label_words import LabelWords
from flame.tasks.text.pretrained import Pretrained
from flame.tasks.text.prompt_template import LABEL, FilledField, PromptTemplate


class TextInputs:
    """The texts of a data set for one model.

    tokens, template, padding: as in `flame.Text`.
    """

    def __init__(
        self,
        data: Prepared,
        pretrained: Pretrained,
        tokens: int,
        template: str | None = None,
        padding: str = "fixed",
    ) -> None:
        """Raises ConfigError if the template doesn't fit the data."""
        self._data, self.pretrained, self.tokens = data, pretrained, tokens
        self.template, self.padding = template, padding
        self._template = PromptTemplate(template) if template else None
        self._named = self._template.columns if self._template else []
        self._columns = {**data.fields} if data.has_several else {"text": data.texts, **data.fields}
        self._is_tokenized = all(map(MARK.match, data.texts))
        self._key = pretrained.digest[:16]
        if template:
            self._check_template()
            self._key += blake2b(template.encode(), digest_size=8).hexdigest()

    @cached_property
    def arrays(self) -> tuple[NDArray[np.int32], ...]:
        """Ids, attention mask, and the marks if there are any. Raises ConfigError."""

        def tokenize(_: object) -> NDArray[np.int32]:
            tokenized = self._tokenize()
            self._cut_rows(lambda: tokenized)  # stores them for `notes`
            return tokenized.arrays

        ids, mask, *marks = self._data.token_ids(self._key, self.tokens, tokenize)
        return ids, np.ones_like(mask) if self.padding == "attended" else mask, *marks

    def label_words(self, words: Mapping[str, str] | None) -> LabelWords | None:
        """Return the tokens of the classes' words, if any are given. Raises ConfigError."""
        if not words or not self._template:
            return None
        return LabelWords(self.pretrained, self._template.before_label, words, self._data.vocab)

    def notes(self) -> Iterator[str]:
        """Yield a line about texts that are cut, and about each column that isn't read."""
        if len(cut := self._cut_rows(self._tokenize)):
            yield (
                f"{len(cut)} of {len(self._data.texts)} texts are cut to `task.tokens`"
                f" ({self.tokens})"
            )
        if self._template and self._data.has_several:
            unread = (name for name in self._columns if name not in self._named)
            yield from (f"`task.template` leaves out the column `{name}`" for name in unread)

    def _check_template(self) -> None:
        if self._is_tokenized:
            what = f"`{self._data.name}` holds token ids, which can't be put into `task.template`"
            raise ConfigError(what, "prepare the texts themselves, with `--file`")
        for name in self._named:
            if name not in self._columns:
                known = ", ".join(f"`{{{column}}}`" for column in self._columns)
                raise ConfigError(
                    f"`task.template` has `{{{name}}}`, but `{self._data.name}` has no such column",
                    f"use {known}, or write a brace itself as `{{{{` or `}}}}`",
                )

    def _tokenize(self) -> TokenizedTexts:
        if self._template:
            numbers = range(len(self._data.texts))
            rows = [{name: self._columns[name][row] for name in self._named} for row in numbers]
            return PromptTokenizer(self._template, self.pretrained, self.tokens).tokenize(rows)
        if not self._data.has_several:
            return self.pretrained.tokenize(self._data.texts, self.tokens)
        first, *others = self._columns.values()
        partners = [" ".join(filter(None, texts)) for texts in zip(*others, strict=True)]
        return self.pretrained.tokenize(first, self.tokens, partners)

    def _cut_rows(self, tokenize: Callable[[], TokenizedTexts]) -> NDArray[np.int32]:
        """Return the numbers of the texts that are cut, from the cache if it has them."""

        def find(_: object) -> NDArray[np.int32]:
            return np.flatnonzero(tokenize().is_cut).astype(np.int32)

        return self._data.token_ids(f"{self._key}-cut", self.tokens, find)


# ---- Rows of texts in a template, as tokens.
#
# A filled template is tokenized as one string, since a tokenizer may join characters on both sides
# of a field. If it is too long, the longest text loses its last tokens, and it is tokenized again.


RowTexts = Mapping[str, str]
"""The texts of one row, by their columns."""


class PromptTokenizer:
    """Fills a template for a model. tokens: the most that a row may have."""

    def __init__(self, template: PromptTemplate, pretrained: Pretrained, tokens: int) -> None:
        """Raises ConfigError if the model can't read the template."""
        self._template, self._tokens, self._tokenizer = template, tokens, pretrained.tokenizer()
        self._pretrained, self._has_label = pretrained, LABEL in template.fields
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
        self._pretrained.check_known(found[0][found[1] > 0], self._tokenizer)
        return TokenizedTexts(found, is_cut)

    def _fit(self, whole: RowTexts) -> tuple[Any, list[FilledField], bool]:
        """Return the tokens of a row, its fields, and whether it had to be shortened."""
        row = whole
        label = {LABEL: self._tokenizer.mask_token} if self._is_masked else {}
        while True:  # each pass shortens a text, or raises
            text, fields = self._template.fill({**row, **label})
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
