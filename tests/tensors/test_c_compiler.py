"""The library of draws is compiled once, and flame works without it."""

import os
import shutil

import pytest

from flame.core.rng import derive
from flame.tensors import c_compiler, client_draws

HAS_COMPILER = bool(shutil.which(os.environ.get("CC") or "cc"))


@pytest.fixture
def first_use(monkeypatch, tmp_path):
    """Load the library as a new process on a new machine does."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr(client_draws, "library", client_draws.library.__wrapped__)
    monkeypatch.setattr(c_compiler, "FLAGS", (*c_compiler.FLAGS, "-O0"))  # compiles sooner
    return tmp_path / "state" / "flame" / "compiled"


def test_few_clients_start_no_compiler(first_use):
    assert client_draws.derive_by_number(client_draws.MANY - 1, 5)[7] == derive(5, 7)
    assert not first_use.exists()


@pytest.mark.parametrize("compiler", ["no-such-compiler", "false", "true", "'"])
def test_hashlib_draws_without_a_compiler(first_use, monkeypatch, compiler):
    monkeypatch.setenv("CC", compiler)
    assert client_draws.library() is None
    assert client_draws.derive_by_number(client_draws.MANY, 5)[7] == derive(5, 7)


@pytest.mark.slow
def test_the_library_is_compiled_once(first_use, monkeypatch):
    assert (client_draws.library() is not None) == HAS_COMPILER
    monkeypatch.setenv("PATH", "")
    assert (client_draws.library() is not None) == HAS_COMPILER


@pytest.mark.slow
def test_the_state_folder_need_not_be_writable(first_use):
    first_use.parents[1].write_text("a file")
    assert (client_draws.library() is not None) == HAS_COMPILER


@pytest.mark.slow
def test_a_library_that_draws_differently_is_refused(first_use, monkeypatch, tmp_path):
    other = client_draws.SOURCE.read_text().replace("0x01010008", "0x01010009")
    monkeypatch.setattr(client_draws, "SOURCE", tmp_path / "draws.c")
    client_draws.SOURCE.write_text(other)
    assert client_draws.library() is None
