"""Chunks of a message may arrive in any order and several times.

Damaged ones are refused with a reason, and memory is limited.
"""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flame.real.transport import chunks
from flame.real.transport.chunks import HEADER, ChunkError, Reassembly, parse, sender_of, split

SENDER = sender_of("run", "t0", "a")


def frames(data: bytes, sequence: int = 0, piece_bytes: int = 4) -> list[bytes]:
    return list(split([data], SENDER, sequence, piece_bytes))


def unfinished(reassembly: Reassembly) -> tuple[int, int]:
    """Return the number of unfinished messages, and their size in memory."""
    return len(reassembly._open), reassembly._held


def feed(reassembly: Reassembly, packets: list[bytes], now: float = 0.0) -> list[bytes]:
    """Return the reassembled messages, in order."""
    taken = [reassembly.take(parse(packet), now) for packet in packets]
    return [bytes(data) for data in taken if data is not None]


@pytest.mark.slow
@given(
    st.lists(st.binary(max_size=40), max_size=5),
    st.integers(1, 9),
    st.randoms(use_true_random=False),
)
def test_any_order_and_any_number_of_copies_give_each_message_once(
    messages: list[bytes], piece: int, rng: random.Random
) -> None:
    packets = [
        frame for number, data in enumerate(messages) for frame in frames(data, number, piece)
    ]
    packets += rng.choices(packets, k=len(packets)) if packets else []
    rng.shuffle(packets)
    reassembly = Reassembly()
    assert sorted(feed(reassembly, packets)) == sorted(messages)
    assert unfinished(reassembly) == (0, 0)


def test_empty_data_is_one_chunk() -> None:
    assert [len(frame) for frame in frames(b"")] == [HEADER]
    assert feed(Reassembly(), frames(b"")) == [b""]


@given(st.binary(min_size=1, max_size=30), st.data())
def test_a_truncated_chunk_is_refused(data: bytes, draw: st.DataObject) -> None:
    frame = frames(data, piece_bytes=100)[0]
    with pytest.raises(ChunkError):
        parse(frame[: draw.draw(st.integers(0, len(frame) - 1))])


@pytest.mark.parametrize(
    ("frame", "says"),
    [
        (b"", "too short"),
        (b"{}" * 40, "starts with"),
        (frames(b"abc")[0][:-1], "truncated chunk 1 of 1: 2 of 3 bytes"),
        (frames(b"abc")[0] + b"d", "truncated chunk 1 of 1: 4 of 3 bytes"),
        (chunks.MAGIC + b"\x09" + frames(b"abc")[0][5:], "chunk format 9"),
    ],
)
def test_each_kind_of_damage_is_described(frame: bytes, says: str) -> None:
    with pytest.raises(ChunkError, match=says):
        parse(frame)


def test_chunks_that_contradict_each_other_are_refused() -> None:
    reassembly = Reassembly()
    feed(reassembly, frames(b"abcdefgh")[:1])
    with pytest.raises(ChunkError, match="a chunk says 3 chunks, but its message has 2"):
        feed(reassembly, frames(b"abcdefghijkl")[1:2])


def test_an_index_beyond_the_count_is_refused() -> None:
    head = chunks._FIELDS.pack(chunks.MAGIC, chunks.VERSION, SENDER, 0, 3, 3, 0)
    with pytest.raises(ChunkError, match="chunk 4 of 3"):
        parse(head)


def test_equal_sequences_of_two_senders_are_two_messages() -> None:
    other = list(split([b"ABCD", b"EFGH"], sender_of("run", "t0", "b"), 0, 4))
    mixed = [packet for pair in zip(frames(b"abcdefgh"), other, strict=True) for packet in pair]
    assert feed(Reassembly(), mixed) == [b"abcdefgh", b"ABCDEFGH"]


def test_the_number_of_incomplete_messages_is_limited() -> None:
    reassembly = Reassembly(messages=3)
    for number in range(3):
        assert feed(reassembly, frames(b"abcdefgh", number)[:1]) == []
    with pytest.raises(
        ChunkError, match=r"dropped 1 unfinished messages: 1 of 2 chunks after 0\.0 s"
    ):
        feed(reassembly, frames(b"abcdefgh", 3)[:1])
    assert unfinished(reassembly)[0] == 3
    assert feed(reassembly, frames(b"abcdefgh", 3)[1:]) == [b"abcdefgh"]


@pytest.mark.parametrize("piece", [b"", b"x" * 100])
def test_the_memory_for_incomplete_messages_is_limited(piece: bytes) -> None:
    """Even empty chunks of a message with four thousand million chunks take memory."""
    bound = 10 * (len(piece) + chunks.CHUNK_COST)
    reassembly = Reassembly(nbytes=bound)
    packets = [
        chunks._FIELDS.pack(chunks.MAGIC, chunks.VERSION, SENDER, 0, index, 2**32 - 1, len(piece))
        + piece
        for index in range(11)
    ]
    assert feed(reassembly, packets[:10]) == []
    assert unfinished(reassembly) == (1, bound)
    with pytest.raises(ChunkError, match="11 of 4294967295 chunks"):
        feed(reassembly, packets[10:])
    assert unfinished(reassembly) == (0, 0)


def test_incomplete_messages_are_dropped_after_some_time() -> None:
    reassembly = Reassembly(seconds=5.0)
    assert feed(reassembly, frames(b"abcdefgh", 0)[:1], now=0.0) == []
    assert feed(reassembly, frames(b"abcdefgh", 1)[:1], now=5.0) == []
    with pytest.raises(ChunkError, match=r"1 of 2 chunks after 5\.1 s"):
        feed(reassembly, frames(b"abcdefgh", 2)[:1], now=5.1)
    assert unfinished(reassembly)[0] == 2


def test_the_memory_of_complete_messages_is_limited() -> None:
    reassembly = Reassembly(remembered=2)
    packets = [frames(b"abc", number)[0] for number in range(3)]
    assert len(feed(reassembly, packets)) == 3
    assert feed(reassembly, packets) == []
    assert len(reassembly._done) == 2


def test_what_is_remembered_of_senders_is_limited() -> None:
    """A worker may name another sender in each message."""
    inbox = Reassembly(remembered=4)
    for number in range(100):
        [packet] = split([b"x"], number.to_bytes(8, "big"), 1, 10)
        assert inbox.take(parse(packet), 0.0) is not None
    assert len(inbox._done) == len(inbox._forgotten) == 4


def test_a_message_may_take_any_time_while_its_chunks_keep_coming() -> None:
    parts, frames = Reassembly(seconds=60), split([bytes(100)], bytes(8), 1, 10)
    taken = [parts.take(parse(frame), 50.0 * at) for at, frame in enumerate(frames)]
    assert taken == [None] * 9 + [bytes(100)]
