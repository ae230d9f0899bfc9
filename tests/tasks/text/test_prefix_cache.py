"""The cache for the output of frozen layers, and what happens if it can't be written."""

import numpy as np
import pytest

from flame.tasks.text import prefix_cache
from flame.tasks.text.prefix_cache import PrefixCache

ROWS = np.array([3, 1, 2])
KEY = {"model": "m", "cut": "layer 4"}


def doubled(rows: np.ndarray) -> np.ndarray:
    return np.stack([rows * 2.0, rows * 3.0]).astype(np.float32)


@pytest.mark.parametrize("limit", ["SMALL_BYTES", "HELD_BYTES"])
def test_a_batch_beyond_a_limit_is_mapped(limit, tmp_path, monkeypatch):
    monkeypatch.setattr(f"flame.tasks.text.prefix_cache.{limit}", 8)
    cache = PrefixCache(tmp_path, KEY, doubled)
    cache.get(ROWS)
    assert isinstance(cache.get(ROWS), np.memmap)


def test_a_batch_is_computed_once_and_read_by_later_processes(tmp_path):
    first, later = (PrefixCache(tmp_path, KEY, doubled) for _ in range(2))
    computed, read = first.get(ROWS), later.get(ROWS)
    assert np.array_equal(computed, read)
    assert computed.dtype == read.dtype
    assert ((first.hits, first.misses), (later.hits, later.misses)) == ((0, 1), (1, 0))
    assert later.get(ROWS) is read
    assert not read.flags.writeable


def test_the_file_name_depends_on_the_rows_and_their_order(tmp_path):
    cache = PrefixCache(tmp_path, KEY, doubled)
    for rows in (ROWS, ROWS[::-1], ROWS[:2]):
        assert np.array_equal(cache.get(rows), doubled(rows))
    assert cache.misses == 3


def test_another_key_is_another_cache(tmp_path):
    one = PrefixCache(tmp_path, KEY, doubled)
    other = PrefixCache(tmp_path, KEY | {"cut": "pooled"}, lambda rows: doubled(rows) + 1)
    assert not np.array_equal(one.get(ROWS), other.get(ROWS))
    assert other.hits == 0


def test_files_are_complete_and_no_temporary_file_is_left(tmp_path):
    cache = PrefixCache(tmp_path, KEY, doubled)
    cache.get(ROWS)
    assert sorted(path.suffix for path in cache.folder.iterdir()) == [".json", ".npy"]


def test_missing_names_each_batch_once(tmp_path):
    cache = PrefixCache(tmp_path, KEY, doubled)
    cache.get(ROWS)
    assert [rows.tolist() for rows in cache.missing([ROWS, ROWS[:2], ROWS[:2]])] == [[3, 1]]


def test_a_disabled_cache_computes_each_time(tmp_path):
    cache = PrefixCache(tmp_path, KEY, doubled, note="off, as asked")
    cache.get(ROWS)
    assert np.array_equal(cache.get(ROWS), doubled(ROWS))
    assert (cache.hits, cache.misses, cache.missing([ROWS])) == (0, 2, [])
    assert not cache.folder.exists()


def test_a_read_only_folder_disables_the_cache_and_is_named(tmp_path):
    (tmp_path / "file").write_text("in the way")
    cache = PrefixCache(tmp_path / "file", KEY, doubled)
    assert np.array_equal(cache.get(ROWS), doubled(ROWS))
    assert "can't be written" in (cache.note or "")


def test_an_incomplete_file_is_computed_again(tmp_path):
    cache = PrefixCache(tmp_path, KEY, doubled)
    cache.get(ROWS)
    (path,) = cache.folder.glob("*.npy")
    path.write_bytes(path.read_bytes()[:100])
    assert np.array_equal(cache.get(ROWS), doubled(ROWS))
    assert np.array_equal(PrefixCache(tmp_path, KEY, doubled).get(ROWS), doubled(ROWS))


def test_a_full_disk_disables_the_cache_and_is_named(tmp_path, monkeypatch):
    cache = PrefixCache(tmp_path / "not" / "yet", KEY, doubled)
    cache.make_room(1)
    assert cache.note is None
    monkeypatch.setattr(prefix_cache, "SPARE_BYTES", 1 << 60)
    cache.make_room(5 << 20)
    assert "needs 5 MiB" in (cache.note or "")


def test_shuffled_batches_are_assembled_from_cached_blocks(tmp_path):
    """A row has the bits from its block, whatever batch it is in."""
    together: list[int] = []

    def compute(rows: np.ndarray) -> np.ndarray:
        together.append(len(rows))
        return np.stack([rows * 2.0, rows * 0.0 + rows[0]], axis=1)

    clients = [np.arange(40), np.arange(40, 50)]
    cache = PrefixCache(tmp_path, KEY, compute, clients=clients)
    assert cache.of(np.array([35, 3, 36, 49])).tolist() == [[70, 32], [6, 0], [72, 32], [98, 40]]
    assert together == [8, 32, 10]
    cache.of(np.array([1, 48, 39]))
    assert (len(together), cache.hits) == (3, 3)
