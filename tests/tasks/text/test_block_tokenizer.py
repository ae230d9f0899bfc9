"""Long pairs keep their tokens, without a copy for each pair of cut-off pieces."""

from itertools import product
from random import Random

import pytest

from flame.tasks.text.block_tokenizer import _shortened, tokenize_in_blocks
from tests.tasks.generative.conftest import byte_tokenizer

pytestmark = pytest.mark.text


@pytest.mark.slow
@pytest.mark.parametrize("tokens", [16, 17])
def test_tokens_are_those_of_the_whole_texts(tokens):
    tokenizer, draw = byte_tokenizer(), Random(0)
    tokenizer.pad_token = "<pad>"
    texts = ["".join(draw.choices("ab é天", k=size)) for size in (0, 5, 40, 70, 71, 150)]
    first, second = map(list, zip(*product(texts, texts), strict=True))
    whole = tokenizer(first, second, padding="max_length", truncation=True, max_length=tokens)
    found, is_cut = tokenize_in_blocks(tokenizer, first, second, tokens)
    assert {name: each.tolist() for name, each in found.items()} == dict(whole)
    assert is_cut.tolist() == [len(ids) > tokens for ids in tokenizer(first, second).input_ids]


def test_the_longer_text_of_a_pair_stays_longer():
    assert _shortened(byte_tokenizer(), ("a" * 900, "b" * 800), 32) == ("a" * 96, "b" * 32)
