"""A checkpoint is unpickled only if this user wrote it."""

import os
import pickle
from collections.abc import Iterator
from pathlib import Path

import pytest

from flame.runtime.storage import file_authentication
from flame.runtime.storage.checkpoint import NAME, Checkpoint, NoCheckpoint
from flame.runtime.storage.journal import JournalPlace
from flame.runtime.storage.run_files import FilePositions
from flame.system.flame_source import code_digest
from flame.telemetry.writer import TelemetryPlace


class Evil:
    """Runs code when it is unpickled."""

    def __reduce__(self) -> tuple[object, tuple[str]]:
        return os.system, ("touch ran",)


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A user without a key."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)
    file_authentication._key.cache_clear()
    yield tmp_path
    file_authentication._key.cache_clear()  # later tests are of another user


def written(run: Path) -> Checkpoint:
    place = FilePositions(JournalPlace(1, 2, b"3"), TelemetryPlace(4, {"t0": 5}))
    checkpoint = Checkpoint(code_digest(), place, {"state": 1})
    checkpoint.write(run)
    return checkpoint


def test_a_checkpoint_is_read_as_it_was_written(home: Path) -> None:
    mine = written(home)
    file_authentication._key.cache_clear()
    assert Checkpoint.read(home) == mine
    assert (home / "state/flame/key").stat().st_mode & 0o777 == 0o600


def test_the_key_lasts_without_hard_links(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise OSError

    monkeypatch.setattr(os, "link", refuse)
    test_a_checkpoint_is_read_as_it_was_written(home)


def test_nothing_of_a_foreign_checkpoint_is_unpickled(home: Path) -> None:
    written(home)
    signed = (home / NAME).read_bytes()[: file_authentication.SIGNATURE_BYTES]
    for start in (b"", signed, bytes(file_authentication.SIGNATURE_BYTES)):
        (home / NAME).write_bytes(start + pickle.dumps(Evil()))
        with pytest.raises(NoCheckpoint, match="another user"):
            Checkpoint.read(home)
    assert not (home / "ran").exists()


def test_each_changed_byte_is_noticed(home: Path) -> None:
    written(home)
    good = (home / NAME).read_bytes()
    for place in range(0, len(good), 7):
        bad = bytearray(good)
        bad[place] ^= 1
        (home / NAME).write_bytes(bad)
        with pytest.raises(NoCheckpoint):
            Checkpoint.read(home)
    (home / NAME).write_bytes(good[:-1])
    with pytest.raises(NoCheckpoint):
        Checkpoint.read(home)


def test_another_user_is_refused(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    written(home)
    monkeypatch.setenv("XDG_STATE_HOME", str(home / "other"))
    file_authentication._key.cache_clear()
    with pytest.raises(NoCheckpoint, match="another user"):
        Checkpoint.read(home)


def test_without_a_home_a_checkpoint_is_valid_in_this_process(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (home / "file").touch()
    monkeypatch.setenv("XDG_STATE_HOME", str(home / "file"))
    file_authentication._key.cache_clear()
    mine = written(home)
    assert Checkpoint.read(home) == mine
