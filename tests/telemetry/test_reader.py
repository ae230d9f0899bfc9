"""Telemetry is read as it was written, and errors name the file and the line."""

from pathlib import Path

import polars as pl
import pytest

from flame.errors import TelemetryError
from flame.telemetry.columns import KINDS
from flame.telemetry.reader import COMPACTED, Telemetry, compact
from flame.telemetry.records import (
    Fault,
    Level,
    Record,
    Resource,
    Spread,
    StepTiming,
    TaskSend,
)
from flame.telemetry.writer import Writer
from tests.parity.fixtures import condition, write_run


def write(run: Path, *records: Record, process: str = "a", level: Level = "full") -> Path:
    """Write a file of one process under `run`, and return its telemetry folder."""
    writer = Writer(run / "telemetry" / f"{process}.jsonl", "r", "1", "wall", level)
    for number, record in enumerate(records):
        writer.write(process, number, None, record)
    writer.close()
    return run / "telemetry"


SEND = TaskSend(3, "t1", 40)


def test_a_record_survives_a_round_trip_with_its_envelope(tmp_path: Path) -> None:
    frame = Telemetry(write(tmp_path, SEND)).frame("task_send")
    assert frame.row(0, named=True) == {
        "id": 3,
        "trainer": "t1",
        "stamp_ns": 40,
        "_node": "a",
        "_incarnation": "1",
        "_seq": 0,
        "_clock": "wall",
        "_t_ns": 0,
        "_stamp_ns": None,
    }


def test_nested_values_survive_a_round_trip(tmp_path: Path) -> None:
    path = write(
        tmp_path,
        Resource("h", Spread(1.0, 2.0, 3.0, 4), None),
        StepTiming("loop", 0.5, {"hits": 7}),
    )
    telemetry = Telemetry(path)
    assert telemetry.frame("resource")["cpu_percent"][0] == {
        "min": 1.0,
        "mean": 2.0,
        "max": 3.0,
        "n": 4,
    }
    assert telemetry.frame("resource")["rss_bytes"][0] is None
    counts = telemetry.frame("step_timing")["counts"]
    assert counts.str.json_path_match("$.hits").cast(int).to_list() == [7]


def test_processes_are_read_together(tmp_path: Path) -> None:
    write(tmp_path, SEND, process="a")
    frame = Telemetry(write(tmp_path, SEND, SEND, process="b")).frame("task_send")
    assert frame["_node"].to_list() == ["a", "b", "b"]


def test_a_kind_that_was_never_written_is_an_empty_frame(tmp_path: Path) -> None:
    frame = Telemetry(write(tmp_path, SEND)).frame("agg_eval")
    assert frame.height == 0
    assert "score" in frame.columns
    assert Telemetry(tmp_path / "telemetry").kinds() == ["task_send"]


def test_rows_are_packed_in_chunks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flame.telemetry.reader.PART_BYTES", 500)
    frame = Telemetry(write(tmp_path, *[TaskSend(number, "t", 0) for number in range(10)])).frame(
        "task_send"
    )
    assert frame["id"].to_list() == list(range(10))


def test_several_kinds_are_read_in_one_pass(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    telemetry = Telemetry(write(tmp_path, SEND, Fault("x", "n", "d")))
    telemetry.load("task_send", "fault")
    monkeypatch.setattr(Telemetry, "_parts", None)
    assert telemetry.frame("fault").height == telemetry.frame("task_send").height == 1


@pytest.mark.parametrize("torn", [0, 1, 5, 60])
def test_an_incomplete_last_line_is_ignored(tmp_path: Path, torn: int) -> None:
    path = write(tmp_path, SEND, SEND)
    file = path / "a.jsonl"
    file.write_bytes(file.read_bytes()[: -torn - 1])
    telemetry = Telemetry(path)
    assert telemetry.frame("task_send").height == 1
    assert telemetry.torn == {"a.jsonl"}


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (b'{"v":1,"rec\n', "line 2 is corrupt"),
        (b'{"v":1,"record":{"id":1,{"v":1}\n', "line 2 is corrupt"),
        (b"[1,2]\n", "not a telemetry line"),
        (b'{"v":1,"record":3}\n', "not a telemetry line"),
        (b'{"v":2,"record":{"kind":"task_send"}}\n', "version `2`"),
        (b'{"v":1,"record":{"kind":"task_sent"}}\n', "`task_sent`"),
        (b"\n", "line 2 is corrupt"),
        (b"\xff\xfe\x00\n", "line 2 is corrupt"),
    ],
)
def test_any_other_invalid_line_is_named(tmp_path: Path, line: bytes, reason: str) -> None:
    path = write(tmp_path, SEND)
    with (path / "a.jsonl").open("ab") as stream:
        stream.write(line)
        stream.write((path / "a.jsonl").read_bytes())
    with pytest.raises(TelemetryError, match=r"a\.jsonl` line 2") as caught:
        Telemetry(path).frame("task_send")
    assert reason in str(caught.value)


def test_a_value_of_a_wrong_type_is_named(tmp_path: Path) -> None:
    path = write(tmp_path, SEND)
    (path / "a.jsonl").write_bytes(
        (path / "a.jsonl").read_bytes().replace(b'"id":3', b'"id":"three"')
    )
    with pytest.raises(TelemetryError, match=r"line 1 .*`task_send`.*three"):
        Telemetry(path).frame("task_send")


def test_missing_telemetry_is_an_error_and_an_empty_file_is_not(tmp_path: Path) -> None:
    with pytest.raises(TelemetryError, match="no telemetry"):
        Telemetry(tmp_path / "telemetry")
    (tmp_path / "telemetry").mkdir()
    (tmp_path / "telemetry" / "a.jsonl").touch()
    assert Telemetry(tmp_path / "telemetry").frame("agg_round").height == 0


@pytest.mark.slow
def test_compaction_keeps_every_frame(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = write_run(tmp_path, condition(), "real")
    lines = {kind: run.telemetry.frame(kind) for kind in KINDS}
    compact(run.path)
    monkeypatch.setattr(Telemetry, "_parts", None)
    packed = Telemetry(run.path / "telemetry")
    for kind, frame in lines.items():
        assert packed.frame(kind).equals(frame)


def test_an_outdated_compaction_is_ignored(tmp_path: Path) -> None:
    path = write(tmp_path, SEND)
    compact(tmp_path)
    write(tmp_path, SEND)
    assert Telemetry(path).frame("task_send").height == 2


def test_an_incomplete_compaction_is_ignored(tmp_path: Path) -> None:
    path = write(tmp_path, SEND)
    folder = compact(tmp_path)
    pl.DataFrame({"id": [9]}).write_parquet(folder / "task_send.parquet")
    (folder / "manifest.json").unlink()
    assert Telemetry(path).frame("task_send")["id"].to_list() == [3]


def test_a_compaction_can_be_read_without_the_lines(tmp_path: Path) -> None:
    path = write(tmp_path, SEND)
    compact(tmp_path)
    (path / "a.jsonl").unlink()
    assert Telemetry(path).frame("task_send").height == 1


@pytest.mark.slow
def test_renamed_fields_are_read(tmp_path: Path) -> None:
    """In lines and in compactions."""
    run = write_run(tmp_path, condition(), "sim")
    path = run.path / "telemetry"
    kinds = ("agg_eval", "accepted", "trainer_round")
    frames = {kind: Telemetry(path).frame(kind) for kind in kinds}
    assert all(frame.height for frame in frames.values())

    def is_same() -> bool:
        return all(Telemetry(path).frame(kind).equals(frame) for kind, frame in frames.items())

    compact(run.path)
    for kind in kinds:
        former = {"bin": "data_id", "own_bin": "own_data_id", "score": "accuracy"}
        file = path / COMPACTED / f"{kind}.parquet"
        pl.read_parquet(file).rename(former, strict=False).write_parquet(file)
    assert is_same()

    (path / COMPACTED / "manifest.json").unlink()
    for lines in path.glob("*.jsonl"):
        lines.write_bytes(
            lines.read_bytes()
            .replace(b'"bin":', b'"data_id":')
            .replace(b'"score":', b'"accuracy":')
        )
    assert is_same()
