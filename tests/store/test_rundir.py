"""Run directories: their names, and which runs form a pair."""

from pathlib import Path

import pytest

from flame.store.rundir import RunDir, RunDirError, RunName, pair_up, survey
from tests.parity.edits import Edit
from tests.parity.fixtures import condition, write_pair, write_run


@pytest.mark.parametrize(
    ("name", "run_set", "baseline"),
    [
        ("20260101T101500Z_quick_fwdllm_n10_s1_real", "quick", "fwdllm"),
        ("20260101T101500123456Z_quick_fwdllm_n10_s1_real", "quick", "fwdllm"),
        ("20260101T101500Z_quick_fwdllm_plus_n10_s1_real", "quick", "fwdllm_plus"),
        ("20260101T101500Z_my-set_a_n3_s3_n10_s1_real", "my-set", "a_n3_s3"),
    ],
)
def test_a_name_is_parsed_into_its_parts(name: str, run_set: str, baseline: str) -> None:
    parsed = RunName.parse(name)
    assert parsed is not None
    assert (parsed.run_set, parsed.baseline, parsed.clients, parsed.seed, parsed.world) == (
        run_set,
        baseline,
        10,
        1,
        "real",
    )
    assert str(parsed) == name


@pytest.mark.parametrize(
    "name",
    [
        "quick_fwdllm_n10_s1_real",
        "20260101T101500Z_quick_fwdllm_n10_s1",
        "20260101T101500Z_quick_fwdllm_n10_s1_real2",
        "20260101T101500Z_quick_n10_s1_real",
        "x20260101T101500Z_quick_fwdllm_n10_s1_real",
        "20260101T101500Z_quick_fwdllm_nten_s1_sim",
    ],
)
def test_an_invalid_name_is_refused(name: str) -> None:
    assert RunName.parse(name) is None


@pytest.mark.parametrize("content", [None, b"{", b"[]"])
def test_a_directory_without_a_condition_is_refused(tmp_path: Path, content: bytes | None) -> None:
    if content is not None:
        (tmp_path / "condition.json").write_bytes(content)
    with pytest.raises(RunDirError, match=r"condition\.json"):
        RunDir(tmp_path)


def test_a_condition_of_another_version_names_the_field(tmp_path: Path) -> None:
    run = write_run(tmp_path, condition(), "sim")
    Edit(run).stored(lambda stored: stored["condition"].update(clients="many"))
    with pytest.raises(RunDirError, match="`clients`"):
        _ = RunDir(run.path).condition
    Edit(run).stored(lambda stored: stored.pop("run_fp"))
    with pytest.raises(RunDirError, match="`run_fp`"):
        _ = RunDir(run.path).run_fp


def test_an_incomplete_verdict_names_the_missing_field(tmp_path: Path) -> None:
    run = write_run(tmp_path, condition(), "sim")
    Edit(run).verdict(wall_s=None)
    with pytest.raises(RunDirError, match="`wall_s`"):
        _ = run.verdict


def test_a_wrong_name_is_detected(tmp_path: Path) -> None:
    run = write_run(tmp_path, condition(), "sim")
    lying = run.path.rename(tmp_path / "20260101T101500Z_quick_fwdllm_n5_s1_sim")
    assert (
        RunDir(lying).disagreement()
        == f"the name of `{lying.name}` says n `5` (its condition: `4`)"
    )
    elsewhere = lying.rename(tmp_path / "mine")
    assert RunDir(elsewhere).disagreement() is None


def test_the_newest_complete_pair_is_used(tmp_path: Path) -> None:
    for time in ("20260101T100000Z", "20260102T100000Z"):
        write_pair(tmp_path, condition(), time=time)
    write_run(tmp_path, condition(), "sim", time="20260103T100000Z")
    (pair,) = pair_up(survey(tmp_path)[0])
    assert pair.real.label.startswith("20260102")
    assert pair.sim.label.startswith("20260103")


def test_a_pair_has_one_fingerprint(tmp_path: Path) -> None:
    write_pair(tmp_path, condition(), time="20260101T100000Z")
    write_run(tmp_path, condition(stop={"cycles": 5}), "sim", time="20260102T100000Z")
    (pair,) = pair_up(survey(tmp_path)[0])
    assert pair.sim.label.startswith("20260101")


@pytest.mark.slow
def test_other_baselines_seeds_and_run_sets_are_separate_pairs(tmp_path: Path) -> None:
    write_pair(tmp_path, condition())
    write_pair(tmp_path, condition(baseline="fwdllm_plus"))
    write_pair(tmp_path, condition(seed=2))
    write_pair(tmp_path, condition(), run_set="smoke")
    assert len(pair_up(survey(tmp_path)[0])) == 4


def test_running_and_unreadable_runs_are_ignored_and_named(tmp_path: Path) -> None:
    pair = write_pair(tmp_path, condition())
    (pair.real.path / "verdict.json").unlink()
    (tmp_path / "20260101T101500Z_quick_x_n1_s1_sim").mkdir()
    (tmp_path / "notes.txt").touch()
    runs, left_out = survey(tmp_path)
    assert [run.label for run in runs] == [pair.sim.label]
    assert len(left_out) == 2
    assert any("has no verdict" in reason for reason in left_out)
    assert pair_up(survey(tmp_path)[0]) == []
    assert pair_up(survey(tmp_path / "nowhere")[0]) == []
