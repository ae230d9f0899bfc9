"""Signs files that only the user who wrote them may read again.

The key is in `$XDG_STATE_HOME/flame/key` (default: `~/.local/state`), and is created when it is
first needed. A signature is a keyed BLAKE3 of everything after it.
"""

import os
from contextlib import suppress
from functools import cache
from hmac import compare_digest
from pathlib import Path
from secrets import token_bytes
from typing import BinaryIO

from blake3 import blake3

from flame.folders import state_folder
from flame.system.durable_files import write_once

SIGNATURE_BYTES = 32
"""Size of the signature, at the start of the file."""
PART_BYTES = 1 << 20
KEY_BYTES = 32
INHERITED = "FLAME_CHECKPOINT_KEY"
"""The variable in which the processes of a run get a key that couldn't be stored."""


def sign(file: BinaryIO) -> None:
    """Replace the first bytes of a file by the signature of the rest."""
    signature = _signature(file)
    file.seek(0)
    file.write(signature)


def is_signed(file: BinaryIO) -> bool:
    """Whether a file has this user's signature. The position is then behind it."""
    file.seek(0)
    found = file.read(SIGNATURE_BYTES)
    expected = _signature(file)
    file.seek(SIGNATURE_BYTES)
    return compare_digest(found, expected)


def _signature(file: BinaryIO) -> bytes:
    hasher = blake3(key=_key())
    file.seek(SIGNATURE_BYTES)
    while part := file.read(PART_BYTES):
        hasher.update(part)
    return hasher.digest(SIGNATURE_BYTES)


def key_for_children() -> dict[str, str]:
    """Return what the environment of a run's processes needs; nothing if the key is stored."""
    key = _key()
    return {} if key == _read_key() else {INHERITED: key.hex()}


def _key_path() -> Path:
    return state_folder() / "key"


def _read_key() -> bytes | None:
    with suppress(OSError, RuntimeError):  # the latter if the user has no home
        if len(key := _key_path().read_bytes()) == KEY_BYTES:
            return key
    return None


@cache
def _key() -> bytes:
    """Return the user's key. If it can't be stored, it is valid until the launcher exits."""
    with suppress(KeyError, ValueError):
        if len(inherited := bytes.fromhex(os.environ[INHERITED])) == KEY_BYTES:
            return inherited
    new = token_bytes(KEY_BYTES)
    if _read_key() is None:
        with suppress(OSError, RuntimeError):
            write_once(_key_path(), new)
    return _read_key() or new
