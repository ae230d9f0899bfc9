"""A large file is hashed once in a call, and again in the next."""

from hashlib import file_digest, sha256
from unittest.mock import Mock

import pytest

from flame.system import file_digests
from flame.system.call_cache import one_call
from flame.system.file_digests import inherit_digests, known_digests, sha256_of


@pytest.fixture
def hashing(monkeypatch):
    monkeypatch.setattr(file_digests, "LARGE_BYTES", 1)
    monkeypatch.setattr(file_digests, "_of_launcher", {})
    monkeypatch.setattr(file_digests, "file_digest", counted := Mock(wraps=file_digest))
    return counted


@pytest.fixture
def weights(tmp_path):
    (tmp_path / "weights").write_bytes(b"old")
    return tmp_path / "weights"


def test_no_digest_outlives_its_call(hashing, weights):
    for calls in (1, 2):
        with one_call():
            assert sha256_of(weights) == sha256_of(weights) == sha256(b"old").hexdigest()
        assert hashing.call_count == calls


def test_a_process_uses_its_launchers_digest_until_the_file_changes(hashing, weights):
    with one_call():
        digest, known = sha256_of(weights), known_digests()
    inherit_digests(known)
    assert (sha256_of(weights), hashing.call_count) == (digest, 1)
    weights.write_bytes(b"newer")
    assert sha256_of(weights) == sha256(b"newer").hexdigest()
