"""The FedNLP file format, as flame and as other projects write it."""

import json
from pathlib import Path

import h5py
import numpy as np
import pytest

from flame.data.corpora.fednlp import (
    Corpus,
    StoredPartition,
    methods,
    read_corpus,
    read_partition,
    write_corpus,
    write_partition,
)
from flame.data.corpora.sources import PREPARED
from flame.data.corpora.storage import find, partition_file, prepare, read_prepared
from flame.errors import ConfigError
from flame.policies.partition import NiidLabel, PartitionRule, Uniform
from flame.policies.policy import Policy
from flame.tasks.task import Setting
from flame.tasks.text.data.partitions import load
from tests.tasks.text.stored_partitions import ensure_partition

TEXT = h5py.string_dtype("utf-8")


class Backwards(Policy):
    """Gives the samples to the clients in reverse order."""

    def deal(self, labels, clients, seed):
        return np.split(np.arange(len(labels))[::-1], clients)


def corpus(train: int = 80, test: int = 20) -> Corpus:
    rng = np.random.default_rng(1)
    n = train + test
    texts = [f"text {i} with an accent é and some words" for i in range(n)]
    return Corpus(
        texts,
        rng.integers(0, 3, n),
        ("a", "b", "c"),
        np.arange(n),
        np.arange(train),
        np.arange(train, n),
    )


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A data folder with the set `news`."""
    (tmp_path / "news").mkdir()
    write_corpus(tmp_path / "news" / "news_data.h5", corpus())
    return tmp_path


UNIFORM = Uniform()


def setting(
    partition: PartitionRule = UNIFORM, eval_rows: int | None = None, seed: int = 1
) -> Setting:
    return Setting(seed, ("t0", "t1", "t2", "t3"), partition, eval_rows)


def foreign_file(path: Path, attributes: dict, samples: dict[int, tuple[str, str]]) -> Path:
    """Write a data file as another project would."""
    with h5py.File(path, "w") as file:
        file["attributes"] = json.dumps(attributes)
        for i, (text, label) in samples.items():
            file.create_dataset(f"X/{i}", data=text, dtype=TEXT)
            file.create_dataset(f"Y/{i}", data=label, dtype=TEXT)
    return path


@pytest.mark.slow
def test_a_corpus_reads_back_as_written(tmp_path):
    write_corpus(tmp_path / "x_data.h5", corpus())
    got = read_corpus(tmp_path / "x_data.h5")
    assert (got.texts, got.vocab) == (corpus().texts, corpus().vocab)
    for name in ("labels", "index", "train", "test"):
        assert np.array_equal(getattr(got, name), getattr(corpus(), name))


class TestInTheWild:
    """Data files of other projects."""

    SAMPLES = {10: ("ten", "x"), 30: ("thirty", "y"), 20: ("twenty", "x")}

    def test_numbers_need_not_run_from_zero(self, tmp_path):
        path = foreign_file(
            tmp_path / "d.h5",
            {"index_list": [10, 30, 20], "train_index_list": [30, 10], "test_index_list": [20]},
            self.SAMPLES,
        )
        got = read_corpus(path)
        assert got.texts == ["ten", "thirty", "twenty"]
        assert (got.train.tolist(), got.test.tolist(), got.vocab) == ([1, 0], [2], ("x", "y"))

    def test_without_a_test_list_the_other_samples_are_for_testing(self, tmp_path):
        got = read_corpus(
            foreign_file(
                tmp_path / "d.h5",
                {"index_list": [10, 30, 20], "train_index_list": [30, 10]},
                self.SAMPLES,
            )
        )
        assert got.test.tolist() == [2]

    @pytest.mark.slow
    def test_without_lists_nine_tenths_are_for_training(self, tmp_path):
        got = read_corpus(
            foreign_file(tmp_path / "d.h5", {}, {i: (f"t{i}", "ab"[i % 2]) for i in range(40)})
        )
        assert (len(got.train), len(got.test)) == (36, 4)
        assert sorted([*got.train, *got.test]) == list(range(40))

    def test_labels_may_be_ids_with_a_vocabulary(self, tmp_path):
        attributes = {"label_vocab": {"World": 1, "Sports": 0}}
        path = foreign_file(
            tmp_path / "d.h5", attributes, {0: ("a", "World"), 1: ("b", "0"), 2: ("c", "1.0")}
        )
        got = read_corpus(path)
        assert got.vocab == ("Sports", "World")
        assert got.labels.tolist() == [1, 0, 1]

    def test_an_unknown_label_is_an_error(self, tmp_path):
        path = foreign_file(tmp_path / "d.h5", {"label_vocab": {"a": 0}}, {0: ("a", "b")})
        with pytest.raises(ConfigError, match="label `b`, which its label_vocab lacks"):
            read_corpus(path)

    @pytest.mark.slow
    @pytest.mark.parametrize(
        "name",
        [
            "niid_label_clients=4_alpha=1",
            "niid_label_clients=4_alpha=1.0",
            "niid_label_clients=4.0_alpha=1.0",
        ],
    )
    @pytest.mark.parametrize("with_alpha", [True, False])
    def test_alpha_is_recognised_in_each_spelling(self, folder, name, with_alpha):
        path = partition_file(find("news", folder))
        with h5py.File(path, "w") as file:
            file[f"{name}/n_clients"] = 4
            if with_alpha:
                file[f"{name}/alpha"] = 1
            for client in range(4):
                file[f"{name}/partition_data/{client}/train"] = list(
                    range(client * 20, client * 20 + 20)
                )
        assert load("news", setting(NiidLabel(alpha=1.0)), folder).parts["t3"].tolist() == list(
            range(60, 80)
        )

    def test_clients_are_in_the_order_of_their_numbers(self, tmp_path):
        with h5py.File(tmp_path / "p.h5", "w") as file:
            for client in range(12):
                file[f"uniform/partition_data/{client}/train"] = [client]
        got = read_partition(tmp_path / "p.h5", "uniform", np.arange(12))
        assert [train.tolist() for train, _ in got] == [[client] for client in range(12)]
        assert all(len(test) == 0 for _, test in got)
        assert methods(tmp_path / "p.h5") == [StoredPartition("uniform", "uniform", 12, None)]

    @pytest.mark.slow
    def test_files_in_the_folders_of_fednlp_are_found(self, tmp_path):
        (tmp_path / "data_files").mkdir()
        data = tmp_path / "data_files" / "news_data.h5"
        write_corpus(data, corpus())
        assert find("news", tmp_path) == data
        assert ensure_partition(data, "uniform", 4) == "uniform_clients=4"
        assert (tmp_path / "partition_files" / "news_partition.h5").exists()
        assert [len(part) for part in load("news", setting(), tmp_path).parts.values()] == [20] * 4


class TestPartitions:
    """Partitions are created on demand and stored by name."""

    def test_they_are_created_once_and_found_again(self, folder):
        data = find("news", folder)
        name = ensure_partition(data, "niid_label", 4, 0.5)
        assert name == "niid_label_clients=4_alpha=0.5"
        before = partition_file(data).read_bytes()
        assert ensure_partition(find("news", folder), "niid_label", 4, 0.5) == name
        assert partition_file(data).read_bytes() == before

    @pytest.mark.slow
    def test_they_depend_only_on_the_data(self, folder, tmp_path):
        data, other = find("news", folder), tmp_path / "other" / "news_data.h5"
        other.parent.mkdir()
        write_corpus(other, corpus())
        parts = []
        for path in (data, other):
            ensure_partition(path, "niid_label", 4, 1.0)
            parts.append(
                read_partition(
                    partition_file(path), "niid_label_clients=4_alpha=1.0", np.arange(100)
                )
            )
        for (train, test), (same_train, same_test) in zip(*parts, strict=True):
            assert np.array_equal(train, same_train)
            assert np.array_equal(test, same_test)
            assert set(train) <= set(range(80))
            assert set(test) <= set(range(80, 100))

    @pytest.mark.slow
    def test_one_file_can_have_several(self, folder):
        data = find("news", folder)
        for clients in (2, 4):
            ensure_partition(data, "uniform", clients)
        write_partition(
            partition_file(data),
            StoredPartition("mine", "mine", 1, None),
            [(np.arange(3), np.arange(2))],
            np.arange(100),
        )
        assert [method.name for method in methods(partition_file(data))] == [
            "mine",
            "uniform_clients=2",
            "uniform_clients=4",
        ]

    @pytest.mark.slow
    def test_one_made_on_demand_equals_the_stored_one(self, folder):
        made = load("news", setting(NiidLabel(alpha=0.1)), folder)
        assert not partition_file(find("news", folder)).exists()
        ensure_partition(find("news", folder), "niid_label", 4, 0.1)
        assert load("news", setting(NiidLabel(alpha=0.1)), folder).digest == made.digest

    def test_one_that_names_unknown_samples_is_an_error(self, folder):
        path = partition_file(find("news", folder))
        with h5py.File(path, "w") as file:
            for client in range(4):
                file[f"uniform/partition_data/{client}/train"] = [5000]
        with pytest.raises(ConfigError, match="names sample 5000, which the data file lacks"):
            load("news", setting(), folder)

    @pytest.mark.slow
    def test_too_many_clients_is_an_error(self, folder):
        with pytest.raises(ConfigError, match="80 samples can't be split among 81 clients"):
            ensure_partition(find("news", folder), "uniform", 81)


class TestLoad:
    """What a learner reads."""

    @pytest.mark.slow
    def test_rows_and_digest(self, folder):
        ensure_partition(find("news", folder), "uniform", 4)
        got, again, other = (load("news", setting(eval_rows=rows), folder) for rows in (5, 5, 6))
        assert len(got.test) == 5
        assert again.digest == got.digest != other.digest

    @pytest.mark.slow
    def test_the_evaluated_rows_do_not_depend_on_the_seed(self, folder):
        ensure_partition(find("news", folder), "uniform", 4)
        one, two = (load("news", setting(eval_rows=7, seed=seed), folder) for seed in (1, 2))
        assert np.array_equal(one.test, two.test)
        assert set(one.test) <= set(range(80, 100))

    @pytest.mark.slow
    def test_more_rows_than_there_are_is_an_error(self, folder):
        ensure_partition(find("news", folder), "uniform", 4)
        with pytest.raises(ConfigError, match=r"`eval.rows` is 21, but `news` has 20 test rows"):
            load("news", setting(eval_rows=21), folder)

    @pytest.mark.slow
    def test_a_custom_partition_needs_no_file(self, folder):
        parts = load("news", setting(Backwards()), folder).parts
        assert [part.tolist() for part in parts.values()] == [
            list(range(first, first - 20, -1)) for first in (79, 59, 39, 19)
        ]

    def test_missing_data_names_the_existing_sets_and_the_command(self, folder, tmp_path):
        with pytest.raises(
            ConfigError,
            match=r"data set `r8` isn't in .*; it has `news`\nhint: run `flame data prepare r8`",
        ):
            load("r8", setting(), folder)
        with pytest.raises(
            ConfigError, match=r"it has none\nhint: prepare it with `flame data prepare mine --file"
        ):
            load("mine", setting(), tmp_path / "nowhere")
        with pytest.raises(ConfigError, match=r"hint: run `flame data prepare agnews`"):
            load("agnews", setting(), tmp_path / "nowhere")

    def test_a_file_that_is_not_hdf5_is_a_clear_error(self, folder):
        (folder / "news" / "bad_data.h5").write_text("no")
        with pytest.raises(
            ConfigError,
            match=r"can't be read as HDF5.*\nhint: give a file in the FedNLP layout; if `flame",
        ):
            read_corpus(folder / "news" / "bad_data.h5")

    @pytest.mark.parametrize("attributes", ["no json", "[1, 2]", '{"index_list": [0, 1]}', 7, None])
    def test_a_file_of_another_layout_is_a_clear_error(self, tmp_path, attributes):
        path = tmp_path / "mine.h5"
        with h5py.File(path, "w") as file:
            file["X/0"] = "text"
            if attributes is None:
                file.create_group("attributes")
            else:
                file["attributes"] = attributes
        with pytest.raises(
            ConfigError, match=r"isn't in the FedNLP layout: .*\nhint: give a file that is"
        ):
            read_corpus(path)


class TestColumns:
    """The copy of the data in columns, for fast loading."""

    @pytest.mark.slow
    def test_it_has_the_same_data_and_is_created_once(self, folder):
        data = find("news", folder)
        held = read_prepared(data)
        assert held.texts == corpus().texts
        assert np.array_equal(held.labels, corpus().labels)
        stamp = next(held.folder.glob("*.parquet")).stat().st_mtime_ns
        assert read_prepared(data).digest == held.digest
        assert next(held.folder.glob("*.parquet")).stat().st_mtime_ns == stamp

    @pytest.mark.slow
    def test_a_changed_file_gets_a_new_one(self, folder):
        data = find("news", folder)
        before = read_prepared(data)
        changed = corpus()
        changed.labels[0] = (changed.labels[0] + 1) % 3
        write_corpus(data, changed)
        assert read_prepared(data).digest != before.digest

    @pytest.mark.slow
    def test_token_ids_are_kept(self, folder):
        held, calls = read_prepared(find("news", folder)), []

        def tokenize(texts):
            calls.append(len(texts))
            return np.zeros((2, len(texts), 4), np.int32)

        assert held.token_ids("m", 4, tokenize).shape == (2, 100, 4)
        assert held.token_ids("m", 4, tokenize).shape == (2, 100, 4)
        assert calls == [100]


def test_an_unknown_set_names_the_known_ones(tmp_path):
    with pytest.raises(
        ConfigError, match="unknown data set `r9` to prepare\nhint: did you mean `r8`"
    ):
        prepare("r9", tmp_path)
    assert PREPARED == ("r8", "20news", "agnews")
