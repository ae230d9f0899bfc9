"""Checks before a run about data sets and other runs."""

import shlex
from pathlib import Path
from typing import Any

import h5py
import numpy as np
import pytest

from flame.data.corpora.fednlp import Corpus, write_corpus
from flame.launch.folder.leftover_processes import RunProcesses
from flame.launch.preflight import findings
from tests.cli.fixtures import Flame, Refused


@pytest.fixture
def news(sections: dict[str, Any], tmp_path: Path) -> Path:
    """Let the run-set use a tiny data set without partitions, and return its file."""
    index = np.arange(40)
    path = tmp_path / "data" / "news" / "news_data.h5"
    path.parent.mkdir(parents=True)
    write_corpus(
        path,
        Corpus(
            [f"text {i}" for i in index], index % 2, ("bad", "good"), index, index[:32], index[32:]
        ),
    )
    small = sections["run_sets"]["small"]
    small |= {
        "task": {"type": "text", "data": "news"},
        "partition": {"type": "niid_label", "alpha": 1.0},
        "eval": {"rows": 8},
    }
    return path


@pytest.mark.slow
def test_a_partition_needs_no_command(
    refused: Refused, sections: dict[str, Any], news: Path
) -> None:
    sections["run_sets"]["small"]["task"]["model"] = "/no/such/model"
    assert "partition" not in refused(["run", "small"], "/no/such/model")


def test_a_damaged_data_file_is_refused(refused: Refused, news: Path) -> None:
    h5py.File(news, "w").close()
    refused(["run", "small"], "/attributes")


@pytest.mark.slow
@pytest.mark.parametrize(
    "arguments",
    [
        "--delay-factor 1e5 --only plain",
        (
            "--delay-factor 1e5 --only plain --mode real --yes --set commit_order=arrival --set"
            " pacing=relative"
        ),
        "--only gated --set 'commit=[{type: n_eff, n: 20}, {type: cap, max: 9}]'",
        "--only gated --set 'commit=[{type: pool_size, n: 20}]'",
        "--only gated --set loop=async --set 'population.leaves={t0: 1, t1: 1, t2: 1}'",
    ],
)
def test_valid_settings_are_accepted(flame: Flame, arguments: str) -> None:
    """Compute time is compared with the delays only for real runs of the exact tier.

    Only a gate on agreement needs a cap.
    """
    assert flame("run", "small", "--dry-run", *shlex.split(arguments)).exit_code == 0


def test_another_running_run_is_allowed(flame: Flame, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        findings, "traces", lambda runs: [RunProcesses(Path("runs/other"), 99, (123456,))]
    )
    result = flame("run", "small", "--dry-run", "--mode", "real", "--yes")
    assert (result.exit_code, "pid 99" in result.stdout) == (0, True)


def test_a_dry_run_lists_leftover_processes_and_ends_none(
    flame: Flame, monkeypatch: pytest.MonkeyPatch
) -> None:
    ended: list[RunProcesses] = []
    monkeypatch.setattr(
        findings, "traces", lambda runs: [RunProcesses(Path("runs/old"), None, (123456,))]
    )
    monkeypatch.setattr(findings, "clean", ended.extend)
    result = flame("run", "small", "--clean", "--dry-run")
    assert (result.exit_code, "123456" in result.stdout, ended) == (0, True, [])
