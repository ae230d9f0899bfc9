"""Blocks hold exactly what lines hold, and no change to them goes unnoticed."""

from dataclasses import fields, is_dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from types import UnionType
from typing import Any, get_args, get_origin

import orjson
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from flame.core.progress import Progress
from flame.errors import TelemetryError
from flame.telemetry import column_blocks
from flame.telemetry.column_blocks import BlockWriter, read_blocks
from flame.telemetry.reader import Telemetry
from flame.telemetry.records import RECORDS, AggEval, Record, TaskSend
from flame.telemetry.writer import Writer
from tests.waiting import wait_until

WRITERS = {"a.blocks": BlockWriter, "a.jsonl": Writer}


def values(kind: Any) -> st.SearchStrategy[Any]:
    """Return any values of an annotation, with integers of 64 bits."""
    origin, inner = get_origin(kind), map(values, get_args(kind))
    if is_dataclass(kind):
        return st.builds(kind, **{each.name: values(each.type) for each in fields(kind)})
    if origin in (list, dict):
        return (st.lists if origin is list else st.dictionaries)(*inner, max_size=3)
    if origin in (tuple, UnionType):
        return (st.tuples if origin is tuple else st.one_of)(*inner)
    return st.integers(-(2**63), 2**63 - 1) if kind is int else st.from_type(kind)


def write(folder: Path, name: str, records: list[Record]) -> Telemetry:
    path = folder / name / "run" / "telemetry"
    writer = WRITERS[name](path / name, "run", "1", "virtual", "full")
    for number, record in enumerate(records):
        writer.write(f"t{number % 2}", number, number or None, record)
        writer.write("t0", number, None, TaskSend(number, "t0", 0))
    writer.close()
    return Telemetry(path)


@pytest.mark.slow
@pytest.mark.parametrize("kind", RECORDS)
@given(data=st.data())
@settings(max_examples=10, deadline=None, suppress_health_check=[HealthCheck.too_slow])
def test_blocks_are_read_like_lines(kind: type, data: st.DataObject) -> None:
    records = data.draw(st.lists(values(kind), min_size=4, max_size=4))
    with TemporaryDirectory() as folder:
        packed, plain = (write(Path(folder), name, records) for name in WRITERS)
        assert [*packed.lines()] == [*map(orjson.loads, plain.files[0].read_bytes().splitlines())]
        one, other = (each.frame(records[0].kind) for each in (packed, plain))
        assert (one.schema, one.rows()) == (other.schema, other.rows())


@pytest.mark.parametrize("name", WRITERS)
def test_a_metric_may_have_any_name(tmp_path: Path, name: str) -> None:
    metrics = {'recall of 12" \\ vinyl': 1.0}
    telemetry = write(tmp_path, name, [AggEval(Progress(), 1, 0, 0.5, 0.5, 8, metrics)])
    assert orjson.loads(telemetry.frame("agg_eval")["metrics"][0]) == metrics


def test_every_changed_byte_is_named(tmp_path: Path) -> None:
    (file,) = write(tmp_path, "a.blocks", [TaskSend(1, "t0", 0)]).files
    whole = file.read_bytes()
    second = next(read_blocks(file)).end
    for at in {*range(20), *range(second, second + 20), *range(0, len(whole), 37)}:
        file.write_bytes(whole[:at] + bytes([whole[at] ^ 1 << at % 8]) + whole[at + 1 :])
        start = 0 if at < second else second
        with pytest.raises(TelemetryError, match=rf"byte {start} of .*a\.blocks` is corrupt"):
            list(read_blocks(file))


@pytest.mark.parametrize("left", [1, 4, 15, 16, 200])
def test_an_incomplete_block_is_ignored(tmp_path: Path, left: int) -> None:
    telemetry = write(tmp_path, "a.blocks", [TaskSend(7, "t0", 0)])
    (file,) = telemetry.files
    file.write_bytes(file.read_bytes()[: next(read_blocks(file)).end + left])
    assert (telemetry.frame("task_send")["id"].to_list(), telemetry.torn) == ([7], {"a.blocks"})


def test_records_can_be_read_after_three_seconds_or_when_a_block_is_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(column_blocks, "MOST", 3)
    writer, seen = BlockWriter(tmp_path / "a.blocks", "run", "1", "virtual", "full"), []
    for now in (0.0, 2.9, 3.0, 3.1, 3.2, 3.3):
        monkeypatch.setattr(column_blocks, "monotonic", lambda now=now: now)
        writer.write("t0", 0, None, TaskSend(1, "t0", 0))
        seen.append(Telemetry(tmp_path).frame("task_send").height)
    writer.close()
    assert seen == [1, 1, 3, 3, 3, 6]


def test_records_appear_during_a_long_computation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(column_blocks, "FLUSH_S", 0.2)
    writer = BlockWriter(tmp_path / "a.blocks", "r", "1", "virtual", "full")
    for number in range(3):
        writer.write("t0", 0, None, TaskSend(number, "t0", 0))
    wait_until(lambda: Telemetry(tmp_path).frame("task_send").height == 3)
    writer.close()


def test_a_value_of_a_wrong_type_is_named(tmp_path: Path) -> None:
    with pytest.raises(TypeError, match="`id` of a `task_send` record is invalid"):
        write(tmp_path, "a.blocks", [TaskSend(1, "t0", 0), TaskSend("x", "t0", 0)])
