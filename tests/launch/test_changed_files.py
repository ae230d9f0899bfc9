"""A file of a finished run that was changed, cut or lost is named, and exit code is 2."""

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import orjson
import pytest

from flame.errors import TelemetryError
from flame.store.rundir import RunDir
from flame.telemetry.checksums import NAME, intact, write_checksums_of

COMMANDS = {
    "condition.json": "check replay resume plot",
    "verdict.json": "check resume",
    "telemetry": "check plot",
    "journal": "replay",
    "blobs": "replay",
    "model.safetensors": "export model",
    NAME: "check replay plot",
}
"""Commands that read each kind of file."""


def flip(path: Path) -> None:
    """Change one bit in the middle of a file."""
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


def cut(path: Path) -> None:
    """Remove the last third of a file."""
    data = path.read_bytes()
    path.write_bytes(data[: len(data) * 2 // 3])


@pytest.fixture(scope="module")
def finished(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A finished simulation."""
    import flame as package

    condition = package.Condition(
        task={"type": "toy", "samples": 32},
        clients=4,
        buffer_size=2,
        concurrency=3,
        delays={"values": [0.05, 0.06, 0.08]},
        eval={"rows": 64},
        commit=[{"type": "variance", "threshold": 0.1}, {"type": "cap", "max": 60}],
        stop={"cycles": 5},
    )
    return package.run(condition, runs=tmp_path_factory.mktemp("runs")).path


@pytest.fixture
def run(finished: Path, tmp_path: Path) -> Path:
    """A copy of it."""
    return Path(shutil.copytree(finished, tmp_path / "runs" / finished.name))


@pytest.mark.slow
def test_a_copy_of_a_run_is_intact(flame: Any, run: Path) -> None:
    for command in ("check", "replay", "plot"):
        result = flame(command, str(run))
        assert result.exit_code == 0, result.output
    stored = orjson.loads((run / NAME).read_bytes())["files"]
    kinds = {name.partition("/")[0] for name in stored}
    assert kinds == COMMANDS.keys() - {"blobs", NAME} | {"model.json", "origin.json"}


@pytest.mark.slow
@pytest.mark.parametrize("damage", [flip, cut], ids=["flipped", "cut"])
@pytest.mark.parametrize("kind", COMMANDS)
def test_a_damaged_file_is_named(
    flame: Any, run: Path, kind: str, damage: Callable[[Path], None]
) -> None:
    place = run / kind
    for file in (
        [place] if place.is_file() else [each for each in place.rglob("*") if each.is_file()]
    ):
        whole = file.read_bytes()
        damage(file)
        for command in [COMMANDS[kind]] if " model" in COMMANDS[kind] else COMMANDS[kind].split():
            result = flame(*command.split(), str(run))
            assert result.exit_code == 2, (file.name, command, result.output)
            named = "blob" if kind == "blobs" else file.name
            assert named in result.output.replace("\n", ""), (command, result.output)
        file.write_bytes(whole)


FOREIGN = [
    ("verdict.json", "[]", "check replay runs"),
    ("verdict.json", '{"verdict": 3}', "check replay"),
    ("condition.json", '{"condition": {}}', "check replay resume plot"),
    ("condition.json", "[[[", "check replay resume plot"),
    ("journal/sim-1.jsonl", '{"header": []}', "replay"),
    ("journal/sim-1.jsonl", '{"header": {"schema": "x"}}', "replay"),
    ("telemetry/compacted/manifest.json", "{}", "check plot"),
    ("telemetry/compacted/manifest.json", "null", "check plot"),
    ("telemetry/compacted/agg_round.parquet", "PAR1", "check plot"),
    ("telemetry/sim-1.blocks", "FLB9", "check replay plot"),
    (NAME, '{"files": 7, "crc32": 1790921346}', "check replay plot"),
    (NAME, '{"files": {"verdict.json": 1}, "crc32": 3494361398}', "check replay plot"),
]
"""Files that were made by somebody, and fit no checksum: where, what, and who reads them."""


@pytest.mark.parametrize(("name", "content", "commands"), FOREIGN)
def test_a_foreign_file_is_named(
    flame: Any, run: Path, name: str, content: str, commands: str
) -> None:
    (run / NAME).unlink()
    (run / name).write_text(content)
    for command in commands.split():
        result = flame(command, *([] if command == "runs" else [str(run)]))
        if command == "runs":
            assert "UNREADABLE" in result.output
        else:
            assert result.exit_code == 2, (command, result.output)
            assert Path(name).name in result.output.replace("\n", ""), (command, result.output)


def test_a_lost_file_is_named(flame: Any, run: Path) -> None:
    lost = next((run / "telemetry" / "compacted").glob("agg_round*"))
    lost.unlink()
    result = flame("check", str(run))
    assert (result.exit_code, lost.name in result.output) == (2, True)


def test_records_that_were_deleted_after_the_export_to_parquet_are_no_error(run: Path) -> None:
    for file in (run / "telemetry").glob("*.blocks"):
        file.unlink()
    assert intact(run, "telemetry/*.blocks") == []
    assert RunDir(run).telemetry.frame("agg_round").height == 5


def test_files_of_a_worker_on_another_host_can_be_added(run: Path) -> None:
    added, pattern = run / "telemetry" / "w1-0.jsonl", "telemetry/*.jsonl"
    added.write_text("{}\n")
    assert added in intact(run, pattern), "without checksums, as if the worker had been killed"
    write_checksums_of("w1", run)
    assert added in intact(run, pattern)
    flip(added)
    with pytest.raises(TelemetryError, match=r"w1-0\.jsonl` was changed"):
        intact(run, pattern)
