"""What a classifier reads of a prepared data set: one text, a pair, or a filled template.

Rows become token ids and an attention mask, each (n, tokens). Some have *marks* of the same shape:

    a template with `{label}`     1 at the token whose activations predict the label word
    a pair                        the token types, if the tokenizer has them, as BERT's does
"""

from collections.abc import Callable, Iterator, Mapping
from functools import cached_property
from hashlib import blake2b

import numpy as np
from numpy.typing import NDArray

from flame.data.prepared import Prepared
from flame.errors import ConfigError
from flame.tasks.text.blocks import TokenizedTexts
from flame.tasks.text.data.token_ids import MARK
from flame.tasks.text.label_words import LabelWords
from flame.tasks.text.pretrained import Pretrained
from flame.tasks.text.prompts import PromptTokenizer, RowTexts
from flame.tasks.text.template import PromptTemplate


class TextInputs:
    """The texts of a data set for one model.

    tokens, template: as in `flame.Text`.
    attends_padding: the attention mask is all ones.
    """

    def __init__(
        self,
        data: Prepared,
        pretrained: Pretrained,
        tokens: int,
        template: str | None = None,
        attends_padding: bool = False,
    ) -> None:
        """Raises ConfigError if the template doesn't fit the data."""
        self._data, self._pretrained, self._tokens = data, pretrained, tokens
        self._attends_padding = attends_padding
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

        ids, mask, *marks = self._data.token_ids(self._key, self._tokens, tokenize)
        return ids, np.ones_like(mask) if self._attends_padding else mask, *marks

    def label_words(self, words: Mapping[str, str] | None) -> LabelWords | None:
        """Return the tokens of the classes' words, if any are given. Raises ConfigError."""
        if not words or not self._template:
            return None
        return LabelWords(self._pretrained, self._template.before_label, words, self._data.vocab)

    def notes(self) -> Iterator[str]:
        """Yield a line about texts that are cut, and about each column that isn't read."""
        if len(cut := self._cut_rows(self._tokenize)):
            yield (
                f"{len(cut)} of {len(self._data.texts)} texts are cut to `task.tokens`"
                f" ({self._tokens})"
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
            tokenized = self._prompts.tokenize(self._rows())
            ids, mask, *_ = tokenized.arrays
            self._pretrained.check_known(ids[mask > 0], self._pretrained.tokenizer())
            return tokenized
        first, second = self._segments()
        return self._pretrained.tokenize(first, self._tokens, second)

    def _cut_rows(self, tokenize: Callable[[], TokenizedTexts]) -> NDArray[np.int32]:
        """Return the numbers of the texts that are cut, from the cache if it has them."""

        def find(_: object) -> NDArray[np.int32]:
            return np.flatnonzero(tokenize().is_cut).astype(np.int32)

        return self._data.token_ids(f"{self._key}-cut", self._tokens, find)

    def _segments(self) -> tuple[list[str], list[str] | None]:
        """Return the uncut texts, and their partners: all columns after the first, joined."""
        if not self._data.has_several:
            return self._data.texts, None
        first, *others = self._columns.values()
        return first, [" ".join(filter(None, texts)) for texts in zip(*others, strict=True)]

    def _rows(self) -> list[RowTexts]:
        rows = range(len(self._data.texts))
        return [{name: self._columns[name][row] for name in self._named} for row in rows]

    @cached_property
    def _prompts(self) -> PromptTokenizer:
        assert self._template is not None
        return PromptTokenizer(self._template, self._pretrained, self._tokens)
