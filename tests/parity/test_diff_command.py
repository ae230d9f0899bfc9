"""`flame diff` on journals of real simulations: equal runs, changed ones, and exit codes."""

from pathlib import Path
from typing import Any

import orjson
import pytest

import flame
from flame.config import Condition, World
from flame.store.rundir import RunDir
from flame.tasks import Toy
from flame.telemetry.checksums import NAME as CHECKSUMS
from parity.reports.diff_command import main
from tests.determinism.digests import writing_every_step
from tests.parity.edits import Edit, Line
from tests.parity.made_up import SHAPE

OTHER_TOY = Toy(features=6, samples=24, noise=3.0)

pytestmark = pytest.mark.usefixtures("real_replay")


def simulated(runs: Path, **changes: Any) -> Path:
    """Return a run whose journal has all steps."""
    with writing_every_step():
        return flame.run(Condition.model_validate(SHAPE | changes), runs=runs).path


def sends(steps: list[Line]) -> list[Line]:
    """Return the steps of the server that dispatch something."""
    return [
        step
        for step in steps
        if step["node"] == "aggregator" and any(each["kind"] == "send" for each in step["effects"])
    ]


@pytest.mark.slow
def test_two_runs_of_one_condition_are_equal(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    runs = [str(simulated(tmp_path)) for _ in range(2)]
    assert main(runs) == 0
    assert "equal: " in capsys.readouterr().out
    assert main([*runs, "--json"]) == 0
    assert orjson.loads(capsys.readouterr().out) is None
    assert main([*runs, "--all"]) == 0
    assert "≠" not in capsys.readouterr().out


@pytest.mark.slow
def test_other_delays_are_logically_equal(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    runs = [str(simulated(tmp_path)), str(simulated(tmp_path, delays={"values": [2.0, 4.0, 7.0]}))]
    assert main([*runs, "--logical"]) == 0
    assert main(runs) == 1
    assert (
        "Why they part: the runs have other settings, code or data (INPUTS)"
        in capsys.readouterr().out
    )
    assert (
        main(
            [
                str(simulated(tmp_path)),
                str(simulated(tmp_path, delays={"values": [1.0, 0.5, 3.5]})),
                "--logical",
            ]
        )
        == 1
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "named"),
    [
        ({"seed": 2}, "`seed` is 1 in first, and 2 in second"),
        ({"server_opt": {"type": "sgd", "lr": 0.5}}, "`server_opt.lr` is 0.01 in first, and 0.5"),
        ({"method": {"type": "forward_gradient", "batch_size": 4}}, "`method.batch_size` is 8"),
        ({"stop": {"cycles": 4}}, "`stop.cycles` is 6 in first, and 4 in second"),
    ],
)
def test_another_setting_is_named_as_the_cause(change, named, tmp_path, capsys):
    assert main([str(simulated(tmp_path)), str(simulated(tmp_path, **change)), "--json"]) == 1
    story = orjson.loads(capsys.readouterr().out)
    [evidence] = story["evidence"]
    assert story["cause"] == "INPUTS"
    assert evidence.startswith(named)


@pytest.mark.slow
def test_other_data_under_one_fingerprint_are_named(tmp_path, capsys, monkeypatch):
    first = simulated(tmp_path)
    with monkeypatch.context() as patch:
        draw = Toy.open
        patch.setattr(Toy, "open", lambda _, setting: draw(OTHER_TOY, setting))
        second = simulated(tmp_path)
    assert main([str(first), str(second), "--json"]) == 1
    story = orjson.loads(capsys.readouterr().out)
    assert (story["cause"], story["evidence"]) == ("INPUTS", ["the runs have other data"])


@pytest.mark.slow
def test_a_changed_effect_is_found_at_its_step(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The replay differs there, and so does the other run."""
    clean, forged = simulated(tmp_path), simulated(tmp_path)
    at: list[int] = []

    def forge(steps: list[Line]) -> None:
        step = sends(steps)[4]
        next(each for each in step["effects"] if each["kind"] == "send")["msg"]["draw"] += 1
        at.append(step["seq"])

    Edit(RunDir(forged)).steps(forge)
    assert main([str(forged), str(clean), "--json"]) == 1
    story = orjson.loads(capsys.readouterr().out)
    assert (story["cause"], story["node"], story["step"]) == ("LOGIC", "aggregator", at[0])
    assert "isn't a function of its inputs" in story["evidence"][0]
    assert story["command"] == f"flame replay {forged} --node aggregator --until {at[0]} --print"
    assert main([str(forged), str(clean)]) == 1
    assert "→" in capsys.readouterr().out


@pytest.mark.slow
def test_without_blobs_telemetry_is_compared(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The steps of a simulation can only be repeated with its tensors."""
    condition, world = Condition.model_validate(SHAPE), World(kind="sim", blobs="none")
    runs = [str(flame.run(condition, world, runs=tmp_path).path) for _ in range(2)]
    assert main(runs) == 0
    assert "without blobs they can't be repeated" in " ".join(capsys.readouterr().out.split())


def test_another_result_of_the_same_assignment_is_found(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    clean, other = simulated(tmp_path), simulated(tmp_path)
    step: list[int] = []

    def change(steps: list[Line]) -> None:
        received = [
            each
            for each in steps
            if each["event"]["kind"] == "received" and each["event"]["msg"]["kind"] == "update"
        ][5]
        received["event"]["msg"]["samples"] += 1
        step.append(received["seq"])

    Edit(RunDir(other)).steps(change)
    assert main([str(other), str(clean), "--json"]) == 1
    story = orjson.loads(capsys.readouterr().out)
    assert (story["cause"], story["row"] is not None) == ("LOGIC", True)
    assert story["step"] >= step[0]


@pytest.mark.slow
def test_without_readable_journals_telemetry_is_compared(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The rows are known without steps, and a difference between cycles is found."""
    one, two = simulated(tmp_path), simulated(tmp_path)
    for file in (two / "journal").glob("*.jsonl"):
        file.unlink()
    assert main([str(one), str(two)]) == 0
    assert (
        "the journal is missing or has no header, so its updates are read from the telemetry"
        in capsys.readouterr().out
    )


@pytest.mark.slow
def test_a_changed_journal_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    one, two = simulated(tmp_path), simulated(tmp_path)
    (file,) = (two / "journal").glob("*.jsonl")
    file.write_bytes(file.read_bytes().replace(b'"now":', b'"now":1', 1))
    assert main([str(one), str(two)]) == 2
    assert f"`{file}` was changed" in capsys.readouterr().err
    (two / CHECKSUMS).unlink()
    assert main([str(one), str(two)]) == 0
    assert "the hash doesn't match" in capsys.readouterr().out


def test_a_folder_without_a_run_is_refused(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([str(tmp_path), str(tmp_path)]) == 2
    assert "isn't a run directory" in capsys.readouterr().err
