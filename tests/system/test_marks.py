"""A cache belongs to the code that filled it."""

import numpy as np
import pytest

from flame.data.corpora.corpus import Corpus
from flame.data.corpora.fednlp import write_corpus
from flame.data.corpora.storage import read_prepared
from flame.system.flame_source import FILLED_BY, cache_mark, running_source
from flame.tasks.text.prefix_cache import PrefixCache
from tests.store.other_code import POLICY, edited_flame, source_on_disk

NETWORK = "flame/tasks/text/network.py"


def test_the_code_of_each_cache_exists():
    for start in set().union(*FILLED_BY.values()):
        assert any(file.startswith(start) for file in running_source()), start


@pytest.mark.slow
@pytest.mark.parametrize(
    ("file", "addition", "refilled"),
    [
        (POLICY, b"A = 1", set()),
        (NETWORK, b"# a comment", set()),
        (NETWORK, b"A = 1", {"token ids", "frozen layers"}),
        ("flame/tasks/kernels/int16_product.py", b"a = 1", {"frozen layers", "trial of int16"}),
    ],
)
def test_an_edit_refills_only_the_caches_of_its_file(file, addition, refilled):
    before = {cache: cache_mark(cache) for cache in FILLED_BY}
    with edited_flame(file, addition):
        assert {cache for cache in FILLED_BY if cache_mark(cache) != before[cache]} == refilled


def test_activations_and_token_ids_do_not_outlive_their_bug(tmp_path):
    rows, file = np.arange(2), tmp_path / "news_data.h5"
    write_corpus(file, Corpus(["a", "b"], rows, ("x", "y"), rows, rows[:1], rows[1:]))

    def cached(computed):
        ids = read_prepared(file).token_ids("model", 1, lambda _: np.array([computed]))
        return ids[0], PrefixCache(tmp_path, {}, lambda _: np.array([computed])).get(rows)[0]

    with edited_flame(NETWORK):
        assert cached(1) == (1, 1)
    assert cached(2) == (2, 2)
    with edited_flame(POLICY):
        assert cached(3) == (2, 2)
    with edited_flame("flame/data/corpora/fednlp.py"):
        read_prepared(file)
    assert len([*tmp_path.glob("cache/*.parquet")]) == 2


@pytest.mark.slow
def test_a_process_that_has_seen_an_edit_shares_with_neither_state(tmp_path):
    before, text = cache_mark("frozen layers"), running_source()[NETWORK]
    with edited_flame(NETWORK, b"A = 1"):
        after = cache_mark("frozen layers")
    with source_on_disk(tmp_path):
        (tmp_path / NETWORK).write_bytes(text + b"A = 1")
        assert cache_mark("frozen layers") not in (before, after)
        (tmp_path / NETWORK).write_bytes(text)  # the edited module stays loaded
        assert cache_mark("frozen layers") not in (before, after)
