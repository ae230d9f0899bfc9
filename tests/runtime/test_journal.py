"""The journal and its blobs: what is read equals what was written, or the damage is reported."""

import os
from collections.abc import Callable
from hashlib import blake2b
from pathlib import Path
from typing import Any

import numpy as np
import orjson
import pytest

from flame.core.effects import Emit, Send
from flame.core.events import Received, Started, StopAsked
from flame.core.messages import Assign, Payload
from flame.core.tensor import Tensor
from flame.runtime.storage.journal import SCHEMA, Header, Journal, dump, read
from flame.runtime.storage.tensor_store import Blobs, PackWriter
from flame.store.replay_outcomes import CorruptFile, CorruptJournal
from flame.vectors import Layout, tensor

THETA = tensor(np.array([1.0, 2.0]))
ASSIGN = Assign(1, 0, 0, 0, 0, 0, 9, 0, Payload("full", {"theta": THETA}))
HEADER = Header(
    "run",
    "1",
    "fp",
    {"theta": THETA.digest},
    3,
    ["aggregator", "t0"],
    [8],
    "full",
    True,
    True,
    None,
    Layout.whole(THETA),
)


def write_journal(folder: Path, pack: PackWriter | None = None, *, buffered: bool = True) -> Path:
    """Write a journal with three steps, and return its path."""
    path = folder / "journal" / "sim-1.jsonl"
    journal = Journal(path, HEADER, pack, buffered=buffered)
    journal.append("aggregator", 0, Started(), [], [Send("t0", ASSIGN)])
    journal.append("t0", 5, Received("aggregator", ASSIGN), [], [])
    journal.append("aggregator", 9, StopAsked("enough"), [(9, 5, "t0", 1)], [])
    journal.close()
    assert journal.seq == 3
    return path


def steps(path: Path) -> list[dict[str, Any]]:
    return list(read(path)[1])


@pytest.mark.parametrize(
    ("schema", "said"), [(b'"schema":1', "schema 1"), (b'"skema":9', "schema None")]
)
def test_a_journal_of_another_version_is_refused_with_a_remedy(
    schema: bytes, said: str, tmp_path: Path
) -> None:
    path = write_journal(tmp_path)
    path.write_bytes(changed(path.read_bytes(), f'"schema":{SCHEMA}'.encode(), schema))
    with pytest.raises(
        CorruptJournal,
        match=(
            rf"^sim-1.jsonl has {said}, but this version reads {SCHEMA}; read it with the version"
            r" that wrote it"
        ),
    ):
        read(path)


def test_lines_are_written_at_once_unless_buffered(tmp_path: Path) -> None:
    """A real process may be killed at any time."""
    journal = Journal(tmp_path / "j.jsonl", HEADER, None, buffered=False)
    journal.append("aggregator", 0, Started(), [], [])
    assert len(steps(tmp_path / "j.jsonl")) == 1
    journal.close()


def test_the_chain_is_over_the_bytes_of_the_steps(tmp_path: Path) -> None:
    chain = b""
    for line in write_journal(tmp_path).read_bytes().splitlines()[1:]:
        row = orjson.loads(line)
        chain = blake2b(chain + orjson.dumps(row["step"]), digest_size=8).digest()
        assert row["chain"] == chain.hex()


def test_an_incomplete_last_line_is_ignored(tmp_path: Path) -> None:
    path = write_journal(tmp_path)
    whole = path.read_bytes()
    last = whole[:-1].rindex(b"\n") + 1
    for cut in range(last, len(whole)):
        path.write_bytes(whole[:cut])
        assert [step["seq"] for step in steps(path)] == [0, 1]


def changed(line: bytes, old: bytes, new: bytes) -> bytes:
    assert old in line
    return line.replace(old, new, 1)


@pytest.mark.parametrize(
    ("damage", "says"),
    [
        (
            lambda lines: [lines[0], changed(lines[1], b'"now":0', b'"now":1'), *lines[2:]],
            "sim-1.jsonl, line 2: the hash doesn't match",
        ),
        (
            lambda lines: [lines[0], *lines[2:]],
            "line 2: the hash doesn't match; the file was changed, or lines are missing",
        ),
        (lambda lines: [lines[0], lines[2], lines[1], lines[3]], "line 2: the hash doesn't match"),
        (lambda lines: [*lines[:2], lines[1], *lines[2:]], "line 3: the hash doesn't match"),
        (
            lambda lines: [*lines[:3], changed(lines[3], b'"chain":"', b'"chain":"0')],
            "line 4: the hash doesn't match",
        ),
        (lambda lines: [*lines[:2], lines[2][:40] + b"\n", lines[3]], r"line 3: not a step \("),
        (lambda lines: [*lines[:2], b"\n", *lines[2:]], r"line 3: not a step \("),
        (lambda lines: [*lines[:2], b"[1]\n", *lines[2:]], r"line 3: not a step \("),
        (
            lambda lines: [*lines[:2], b'{"step":{}}\n', *lines[2:]],
            r"line 3: not a step \('chain'\)",
        ),
    ],
)
def test_a_change_is_reported_with_its_line(
    damage: Callable[[list[bytes]], list[bytes]], says: str, tmp_path: Path
) -> None:
    path = write_journal(tmp_path)
    path.write_bytes(b"".join(damage(path.read_bytes().splitlines(keepends=True))))
    with pytest.raises(CorruptJournal, match=says):
        steps(path)


@pytest.mark.parametrize("content", [b"", b"{", b"[]\n", b"7\n", b'{"step":{}}\n'])
def test_a_file_without_a_header_is_refused(content: bytes, tmp_path: Path) -> None:
    (tmp_path / "x.jsonl").write_bytes(content)
    with pytest.raises(CorruptJournal, match=r"x\.jsonl has no header"):
        read(tmp_path / "x.jsonl")


def test_values_that_cannot_be_read_back_are_refused(tmp_path: Path) -> None:
    journal = Journal(tmp_path / "j.jsonl", HEADER, None, buffered=True)
    with pytest.raises(TypeError) as refused:
        journal.append("t0", 0, Started(), [], [Emit(object())])
    assert str(refused.value.__cause__) == "a journal can't contain a object"
    with pytest.raises(TypeError):
        dump({1, 2})
    journal.close()


def test_a_write_error_is_raised(tmp_path: Path) -> None:
    journal = Journal(tmp_path / "j.jsonl", HEADER, None, buffered=False)
    journal.close()
    with pytest.raises(ValueError, match="closed file"):
        journal.append("t0", 0, Started(), [], [])
    assert journal.seq == 0


class TestBlobs:
    """Tensors are stored once each, by digest."""

    def test_a_tensor_survives_a_round_trip(self, tmp_path: Path) -> None:
        values = (
            THETA,
            tensor(np.ones((2, 3), np.float32)),
            tensor(np.array(7)),
            tensor(np.ones((0, 3))),
            Tensor("bool", (2,), b"\x00\x01"),
            Tensor("bfloat16", (1,), b"\n\n"),
        )
        for name, some in (("a", values[:3]), ("b", values[2:])):
            pack = PackWriter(tmp_path / f"{name}.pack")
            for value in some:
                assert pack.put(value) == value.digest
        assert [Blobs(tmp_path).get(value.digest) for value in values] == list(values)

    def test_it_is_written_once(self, tmp_path: Path) -> None:
        path = tmp_path / "a.pack"
        PackWriter(path).put(THETA)
        before = path.read_bytes()
        pack = PackWriter(path)
        assert pack.put(THETA) == pack.put(THETA) == THETA.digest
        assert path.read_bytes() == before

    @pytest.mark.parametrize("cut", [1, 8, 20, 80])
    def test_an_entry_that_was_cut_off_is_ignored_and_written_again(
        self, tmp_path: Path, cut: int
    ) -> None:
        path, other = tmp_path / "a.pack", tensor(np.arange(9.0))
        pack = PackWriter(path)
        pack.put(other)
        pack.put(THETA)
        os.truncate(path, path.stat().st_size - cut)
        assert Blobs(tmp_path).get(other.digest) == other
        with pytest.raises(CorruptFile, match=f"{THETA.digest} is missing"):
            Blobs(tmp_path).get(THETA.digest)
        PackWriter(path).put(THETA)
        assert Blobs(tmp_path).get(THETA.digest) == THETA

    def test_any_changed_byte_is_found(self, tmp_path: Path) -> None:
        path = tmp_path / "a.pack"
        PackWriter(path).put(THETA)
        content = path.read_bytes()
        for place in range(len(content)):
            changed = bytes([content[place] ^ 1])
            path.write_bytes(content[:place] + changed + content[place + 1 :])
            with pytest.raises(CorruptFile):
                Blobs(tmp_path).get(THETA.digest)
