"""`flame runs prune`: which runs are removed. A running run never is."""

import os
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flame.launch.folder.prune_command import PruneRules, age, choose_runs
from flame.launch.folder.run_list import format_bytes
from tests.launch import made_up
from tests.launch.made_up import NOW
from tests.refusals import assert_refused

make = partial(made_up.make, is_readable=True)


def names(paths: list[Path]) -> set[str]:
    return {path.name for path in paths}


def test_the_newest_runs_of_each_kind_are_kept(tmp_path: Path) -> None:
    old, middle, new = (make(tmp_path, days) for days in (3, 2, 1))
    other = make(tmp_path, 9, baseline="plain", fingerprint="1" * 12)
    assert names(choose_runs(tmp_path, PruneRules(keep=1), NOW)) == names([old, middle])
    assert names(choose_runs(tmp_path, PruneRules(keep=0), NOW)) == names([old, middle, new, other])
    assert choose_runs(tmp_path, PruneRules(keep=3), NOW) == []


def test_a_crashed_run_does_not_replace_a_completed_one(tmp_path: Path) -> None:
    old, good = make(tmp_path, 4), make(tmp_path, 3)
    first, last = make(tmp_path, 2, None), make(tmp_path, 1, None)
    stalled = make(tmp_path, 5, "STALLED")
    assert names(choose_runs(tmp_path, PruneRules(keep=1), NOW)) == names([old, first])
    assert {good, last, stalled}.isdisjoint(
        choose_runs(tmp_path, PruneRules(keep=1, verdicts=("CRASH",)), NOW)
    )


def test_each_condition_keeps_its_newest_run(tmp_path: Path) -> None:
    runs = [make(tmp_path, days, fingerprint=f"{days:012}") for days in (3, 2, 1)]
    (runs[1] / "condition.json").write_text("{")
    assert choose_runs(tmp_path, PruneRules(keep=1), NOW) == []


def test_conditions_narrow_the_choice(tmp_path: Path) -> None:
    crashed, fresh, well = make(tmp_path, 8, None), make(tmp_path, 1, None), make(tmp_path, 9)
    assert names(choose_runs(tmp_path, PruneRules(verdicts=("CRASH",)), NOW)) == names(
        [crashed, fresh]
    )
    assert names(choose_runs(tmp_path, PruneRules(older=timedelta(days=7)), NOW)) == names(
        [crashed, well]
    )
    assert names(
        choose_runs(tmp_path, PruneRules(older=timedelta(days=7), verdicts=("CRASH",)), NOW)
    ) == names([crashed])
    assert names(choose_runs(tmp_path, PruneRules(keep=1, older=timedelta(days=7)), NOW)) == names(
        [crashed]
    )


def test_running_runs_are_never_removed(tmp_path: Path) -> None:
    make(tmp_path, 9, None, pid=os.getpid())
    make(tmp_path, 8, "COMPLETED", pid=os.getpid())
    (tmp_path / "no run of ours").mkdir()
    assert choose_runs(tmp_path, PruneRules(keep=0), NOW) == []


@pytest.mark.slow
@given(st.integers(0, 500), st.sampled_from("smhdw"))
def test_ages_are_parsed(number: int, unit: str) -> None:
    seconds = {"s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604800}
    assert age(f"{number}{unit}").total_seconds() == number * seconds[unit]


def test_a_run_name_with_an_invalid_time_has_no_age(tmp_path: Path) -> None:
    make(tmp_path, 9).rename(tmp_path / "20269999T999999Z_small_gated_n4_s1_sim")
    assert choose_runs(tmp_path, PruneRules(older=timedelta(days=1)), NOW) == []


@pytest.mark.parametrize(
    "text", ["", "7", "d", "-1d", "1.5d", "1y", "99999999999w", f"{10**400}s", f"{'9' * 5000}d"]
)
def test_an_invalid_age_is_refused(text: str) -> None:
    assert_refused(lambda: age(text), "`--older-than ")


def test_nothing_is_removed_without_confirmation(
    flame: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    runs = tmp_path / "runs"
    kept, gone = make(runs, 1), make(runs, 2)
    asked = flame("runs", "prune", "--keep", "1")
    assert asked.exit_code == 2
    assert gone.name in asked.stdout
    assert gone.exists()
    assert flame("runs", "prune", "--keep", "1", "--dry-run").exit_code == 0
    assert gone.exists()
    questions: list[str] = []
    monkeypatch.setattr(
        "flame.cli.screens.run_list.confirm",
        lambda question, *, unasked: questions.append(question) or True,
    )
    assert flame("runs", "prune", "--keep", "1").exit_code == 0
    assert questions[0].startswith("remove 1 runs, ")
    assert (kept.exists(), gone.exists()) == (True, False)


@pytest.mark.parametrize(
    ("arguments", "names"),
    [
        ("", ["--older-than 7d"]),
        ("--older-than soon", ["--older-than soon", "`7d`"]),
        ("--verdict CRASHED", ["`CRASHED`", "`CRASH`"]),
    ],
)
def test_an_invalid_selection_is_refused(
    refused: Any, tmp_path: Path, arguments: str, names: list[str]
) -> None:
    make(tmp_path / "runs", 1)
    refused(["runs", "prune", "--yes", *arguments.split()], *names)


def test_runs_are_filtered_and_their_size_is_shown(flame: Any, tmp_path: Path) -> None:
    runs = tmp_path / "runs"
    crashed, well = make(runs, 2, None), make(runs, 1, baseline="plain")
    (well / "telemetry").mkdir()
    (well / "telemetry" / "sim-1.jsonl").write_bytes(b"x" * (3 << 20))
    assert flame("runs", "--verdict", "crash").stdout.count("_small_") == 1
    assert crashed.name in flame("runs", "--verdict", "crash").stdout
    listed = flame("runs", "--only", "plain", "--size").stdout
    assert crashed.name not in listed
    assert "3.0 MiB" in listed
    assert "no such runs" in flame("runs", "--only", "nothing").stdout
    assert flame("runs", "--verdict", "fine").exit_code == 2


@pytest.mark.parametrize(
    ("size", "words"),
    [
        (0, "0 B"),
        (1023, "1023 B"),
        (1024, "1.0 KiB"),
        (5 << 20, "5.0 MiB"),
        (1 << 45, "32768.0 GiB"),
    ],
)
def test_sizes_in_words(size: int, words: str) -> None:
    assert format_bytes(size) == words


def test_the_shell_completes_run_sets_and_runs(flame: Any, tmp_path: Path) -> None:
    from flame.cli.options import complete_run_sets, complete_runs

    run = make(tmp_path / "runs", 1)
    flame("runs")
    assert complete_run_sets("smal") == ["small"]
    assert complete_run_sets("zz") == []
    assert complete_runs(run.name[:6]) == [run.name]
    assert complete_runs("1999") == []
