"""Seals packets, so that a run hears only its own processes.

Each worker has a new key for each run. Only the worker and the launcher's processes have it, and it
never travels through the broker. All their packets end with a tag:

    packet | tag, 16

The tag is a keyed BLAKE3 of topic and packet. So nobody can speak for a worker without its key, and
no packet can be moved to another topic. The layers above drop old packets that are sent again.
HMAC-SHA256 would limit the throughput.
"""

import hmac
from secrets import token_bytes

from blake3 import blake3

KEY = "FLAME_WORKER_KEY"
"""The environment variable from which a worker on another host reads its name and key."""
KEY_BYTES = TAG_BYTES = 16


class Unsealed(ValueError):
    """A packet without a valid tag. str() says so."""


def new_key() -> bytes:
    """Return a new random key."""
    return token_bytes(KEY_BYTES)


def seal(packet: bytes, key: bytes, topic: str) -> bytes:
    """Return the packet with its tag."""
    return packet + _tag(packet, key, topic)


def unseal(sealed: bytes, key: bytes, topic: str) -> memoryview:
    """Return the packet without its tag. Raises Unsealed if that is wrong."""
    packet, tag = memoryview(sealed)[:-TAG_BYTES], sealed[-TAG_BYTES:]
    if not hmac.compare_digest(tag, _tag(packet, key, topic)):
        raise Unsealed("it wasn't sent by a process of this run")
    return packet


def write_key(worker: str, key: bytes) -> str:
    """Return name and key as text for `KEY`."""
    return f"{worker}:{key.hex()}"


def read_key(text: str, size: int = KEY_BYTES) -> tuple[str, bytes]:
    """Return name and key. Raises ValueError if the text is no such pair."""
    worker, _, digits = text.partition(":")
    if not worker or len(digits) != 2 * size:
        raise ValueError(f"it should be a name, a colon and {2 * size} hexadecimal digits")
    return worker, bytes.fromhex(digits)


def _tag(packet: bytes | memoryview, key: bytes, topic: str) -> bytes:
    wide = blake3(key, derive_key_context="flame-fl 2026-12-25 seal of a packet").digest()
    return blake3(f"{topic}\0".encode(), key=wide).update(packet).digest(TAG_BYTES)
