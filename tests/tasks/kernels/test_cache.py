"""numba's cache of compiled loops."""

import numba
import numpy as np
import pytest
from numba.core.registry import cpu_target

from flame.tasks.kernels.register_tiles import compiled

pytestmark = pytest.mark.slow


def double(values):
    values[0] *= 2


@pytest.fixture(autouse=True)
def own_cache(monkeypatch, tmp_path):
    monkeypatch.setattr(numba.config, "CACHE_DIR", str(tmp_path))


@pytest.mark.parametrize("damaged", ["*.nbc", "*.nbi"])
@pytest.mark.parametrize("kept_bytes", [0, 30])
def test_a_damaged_file_is_written_again(tmp_path, damaged, kept_bytes):
    compiled(double, "f4[::1]")
    (file,) = tmp_path.rglob(damaged)
    file.write_bytes(file.read_bytes()[:kept_bytes])
    compiled(double, "f4[::1]")(values := np.ones(1, "f4"))
    assert values[0] == 2
    assert compiled(double, "f4[::1]").stats.cache_hits


def test_two_kinds_of_processors_share_no_file(monkeypatch, tmp_path):
    compiled(double, "f4[::1]")
    codegen = type(cpu_target.target_context.codegen())
    monkeypatch.setattr(codegen, "magic_tuple", lambda self: ("another processor",))
    compiled(double, "f4[::1]")
    assert len([*tmp_path.rglob("*.nbi")]) == 2
