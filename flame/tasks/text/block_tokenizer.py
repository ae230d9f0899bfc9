"""Tokenizes texts and pairs with memory in proportion to their size.

The library `tokenizers` keeps all pieces that it cuts off, and pairs each piece of one text with
each of the other. So it gets a few rows at a time, and the long texts of a pair are cut before.
They stay too long, and the longer one stays longer, so the library keeps the same tokens.
"""

from collections import defaultdict
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

ROWS = 16
SPARE_TOKENS = 16
"""The last tokens before a cut may differ from those of the whole text."""


class TokenizedTexts(NamedTuple):
    """Ids, attention mask and any marks (2 or 3, n, tokens), and which texts were too long (n,)."""

    arrays: NDArray[np.int32]
    is_cut: NDArray[np.bool_]


def tokenize_in_blocks(
    tokenizer: Any, texts: list[str], partners: list[str] | None, tokens: int
) -> tuple[dict[str, NDArray[np.int32]], NDArray[np.bool_]]:
    """Return the tokenizer's arrays (n, tokens) by name, and which rows it has cut (n,)."""
    blocks, is_cut = defaultdict(list), list[bool]()
    for start in range(0, len(texts), ROWS):
        rows: list[Any] = texts[start : start + ROWS]
        if partners:
            pairs = zip(rows, partners[start : start + ROWS], strict=True)
            rows = [_shortened(tokenizer, pair, tokens + SPARE_TOKENS) for pair in pairs]
        encoded = tokenizer(rows, padding="max_length", truncation=True, max_length=tokens)
        for name, values in encoded.items():
            blocks[name].append(np.array(values, np.int32))
        if tokenizer.is_fast:
            is_cut += [bool(each.overflowing) for each in encoded.encodings]
        else:  # one that is written in Python keeps no pieces
            is_cut += [len(ids) > tokens for ids in tokenizer(rows, verbose=False)["input_ids"]]
    return {name: np.concatenate(parts) for name, parts in blocks.items()}, np.array(is_cut)


def _shortened(tokenizer: Any, pair: tuple[str, str], kept: int) -> tuple[str, ...]:
    if not tokenizer.is_fast or max(map(len, pair)) <= 4 * kept:
        return pair
    texts = [*pair]
    encodings = tokenizer(texts, add_special_tokens=False, verbose=False).encodings
    shorter = int(len(encodings[1]) < len(encodings[0]))
    for place, length in ((shorter, kept), (1 - shorter, 3 * kept)):
        if len(encodings[place]) > length + kept:
            texts[place] = texts[place][: encodings[place].offsets[length][0]]
    return tuple(texts)
