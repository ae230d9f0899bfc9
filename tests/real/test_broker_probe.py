"""`flame probe` compares the data sets of two hosts by digests, and explains broker errors."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import orjson
import pytest

from flame.cli import consoles
from flame.data.corpora.storage import prepare
from flame.data.corpora.text_tables import corpus
from flame.errors import ConfigError
from flame.folders import data_folder
from flame.real.processes import broker_probe
from flame.real.processes.broker_probe import (
    HostQuery,
    HostReport,
    compare_hosts,
    data_digests,
    read,
)
from flame.real.transport.mqtt_link import Raw
from flame.real.transport.packet_seals import KEY, KEY_BYTES, write_key


def test_common_and_different_data_sets_are_named() -> None:
    here = {"r8": "a" * 32, "mine": "b" * 32, "20news": "c" * 32}
    there = {"r8": "a" * 32, "theirs": "d" * 32, "20news": "e" * 32}
    assert list(compare_hosts(here, there)) == [
        f"another 20news ({'e' * 12} there, {'c' * 12} here)",
        "mine only here",
        "the same r8",
        "theirs only there",
    ]


def test_digests_depend_on_rows_and_not_on_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    found = []
    for folder, texts in (("one", 40), ("two", 40), ("three", 41)):
        monkeypatch.setenv("FLAME_DATA", str(tmp_path / folder))
        rows = [(str(number % 2), f"text {number}") for number in range(texts)]
        prepare("own", data_folder(), source=lambda say, rows=rows: corpus(rows, rows[:4]))  # type: ignore[misc]
        found.append(data_digests())
    assert found[0] == found[1] != found[2]
    assert list(found[0]) == ["own"]
    (tmp_path / "three" / "own" / "own_corpus.parquet").write_bytes(b"damaged")
    assert data_digests() == {"own": "can't be read (ConfigError)"}


def test_the_answer_of_another_version_can_be_read(monkeypatch: pytest.MonkeyPatch) -> None:
    old: dict[str, Any] = {
        "asked": 1,
        "host": "b",
        "code": "0.0.1",
        "libraries": {},
        "devices": ["cpu"],
        "clock": 5,
    }
    assert read(HostReport, orjson.dumps(old | {"weather": "fair"})) == HostReport(**old)


@pytest.mark.parametrize(
    "message",
    [
        b"",
        b"\xff",
        b"[]",
        b"{}",
        b'{"number": 1, "back": "a/#"}',
        b'{"number": 99999999999999999999, "back": "a"}',
        b"[" * 5000,
    ],
)
def test_garbage_is_neither_a_question_nor_an_answer(message: bytes) -> None:
    assert read(HostQuery, message) is read(HostReport, message) is None


def test_the_text_of_another_host_cannot_change_the_terminal() -> None:
    with (console := consoles.out()).capture() as shown:
        console.print(broker_probe.plain("\x1b[2Jhost\r[red]"))
    assert shown.get() == "?[2Jhost?[red]\n"
    assert len(broker_probe.plain("x" * 10**6)) == broker_probe.LONGEST


def test_a_trip_ends_with_its_own_message(monkeypatch: pytest.MonkeyPatch) -> None:
    """Others ask at the same time."""
    heard = iter([Raw("all", b"a question", 0), Raw("me", b"x", 0), None])
    line: Any = SimpleNamespace(name="me", say=lambda *_: None, hear=lambda _: next(heard))
    assert broker_probe._trip(line, b"x") >= 0
    with pytest.raises(ConfigError, match="didn't return within"):
        broker_probe._trip(line, b"x")


@pytest.mark.parametrize(
    "broker", ["embedded", "mosquitto", "nowhere", "host:99999", "127.0.0.1:9"]
)
@pytest.mark.parametrize("command", ["probe", "worker --run some --wait 0.1 --join"])
def test_an_invalid_or_missing_broker_is_refused(
    refused: Any, monkeypatch: pytest.MonkeyPatch, command: str, broker: str
) -> None:
    """Neither command has the option `--broker`, so the message must not name it."""
    monkeypatch.setattr(broker_probe, "WAIT_S", 0.1)
    monkeypatch.setenv(KEY, write_key("w1", bytes(KEY_BYTES)))
    assert "--broker " not in refused([*command.split(), broker], broker, "HOST:PORT")
