"""`flame data prepare`: its arguments, and combinations that are refused."""

import json
from pathlib import Path

import h5py
import numpy as np
import pytest
from typer.testing import CliRunner

from flame.cli import app
from flame.policies.partition import NiidLabel
from flame.tasks.task import Setting
from flame.tasks.text.data.partitions import load


def ask(*args: str, code: int = 0) -> str:
    got = CliRunner().invoke(app, ["data", "prepare", *args])
    assert got.exit_code == code, got.output
    return got.output


def test_a_csv_file_can_be_prepared(tmp_path):
    (tmp_path / "mine.csv").write_text(
        "topic,body\n" + "".join(f"{'ab'[i % 2]},text {i}\n" for i in range(200))
    )
    said = ask(
        "mine",
        "--csv",
        str(tmp_path / "mine.csv"),
        "--text-col",
        "body",
        "--label-col",
        "topic",
        "--into",
        str(tmp_path),
    )
    assert str(tmp_path / "mine" / "mine_corpus.parquet") in said
    assert "180 train and 20 test rows, 2 classes" in said
    assert "train    test  class" in said


@pytest.mark.parametrize(
    ("arguments", "names"),
    [
        ("", ["--name"]),
        ("agnews --from nowhere", ["train.csv"]),
        ("x --name y", ["`x`", "`y`"]),
        ("x --csv f.csv", ["--file", "--text-col", "--label-col"]),
        ("x --file f.csv --text-col a", ["--file", "--label-col"]),
        ("r8 --text-col a", ["--text-col"]),
        ("x --csv no.csv --text-col a --label-col b", ["`no.csv`"]),
        ("x --h5 a.h5 --from-hub b", ["--from-hub", "--h5"]),
        ("x --from-hub b --partition-h5 a.h5", ["--partition-h5"]),
        ("../x --file f.csv --text-col a --label-col b", ["`../x`"]),
    ],
)
def test_contradicting_arguments_are_refused(refused, arguments, names):
    refused(["data", "prepare", *arguments.split()], *names)


def wild(folder) -> Path:
    """Return FedNLP files as other projects write them.

    Labels are ids, there is no list of test samples, counts are floats, and partitions are in a
    separate folder and named like `alpha=1`.
    """
    for name in ("data_files", "partition_files"):
        (folder / name).mkdir(parents=True)
    with h5py.File(folder / "data_files" / "ag_data.h5", "w") as file:
        file["attributes"] = json.dumps(
            {"label_vocab": {"World": 0, "Sports": 1}, "train_index_list": list(range(30))}
        )
        for i in range(40):
            file[f"X/{i}"], file[f"Y/{i}"] = f"text {i}", str(i % 2)
    with h5py.File(folder / "partition_files" / "ag_partition.h5", "w") as file:
        for client in range(2):
            file[f"niid_label_clients=2.0_alpha=1/partition_data/{client}/train"] = np.arange(
                client * 15, client * 15 + 15
            )
            file[f"niid_label_clients=2.0_alpha=1/partition_data/{client}/test"] = np.arange(
                30 + client * 5, 35 + client * 5
            )
    return folder / "data_files" / "ag_data.h5"


def test_fednlp_files_of_other_projects_keep_their_partitions(tmp_path):
    said = ask("fed", "--h5", str(wild(tmp_path / "wild")), "--into", str(tmp_path))
    assert "partition niid_label_clients=2.0_alpha=1, taken over" in said
    got = load("fed", Setting(1, ("t0", "t1"), NiidLabel()), tmp_path)
    assert (got.columns.vocab, len(got.test)) == (("World", "Sports"), 10)
    assert got.parts["t1"].tolist() == list(range(15, 30))


@pytest.mark.slow
def test_partitions_may_be_in_another_file_which_must_exist(tmp_path):
    data = wild(tmp_path / "wild")
    elsewhere = (tmp_path / "wild" / "partition_files" / "ag_partition.h5").rename(
        tmp_path / "parts.h5"
    )
    assert "taken over" not in ask("one", "--h5", str(data), "--into", str(tmp_path))
    assert "taken over" in ask(
        "two", "--h5", str(data), "--partition-h5", str(elsewhere), "--into", str(tmp_path)
    )
    assert "holds no partition" in ask(
        "one",
        "--h5",
        str(data),
        "--partition-h5",
        str(tmp_path / "no.h5"),
        "--into",
        str(tmp_path),
        code=2,
    )
