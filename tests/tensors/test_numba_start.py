"""Only a process that has much to gain loads numba."""

import subprocess
import sys

import pytest

from tests.waiting import COMMAND_S

PROGRAM = """
import sys
import numpy as np
from flame.tensors.client_draws import MANY, derive_by_number
from flame.vectors import LONG, norm

short, long = np.ones(LONG - 1, "f4"), np.ones(1 << 22, "f4")
for _ in range(1000):
    norm(short)
norm(long), derive_by_number(MANY, 1)
assert "numba" not in sys.modules
assert {norm(long) for _ in range(40)} == {2048}
assert "flame.tensors.numba_sums" in sys.modules and "torch" not in sys.modules
"""


@pytest.mark.slow
def test_short_vectors_and_a_few_long_ones_dont_load_it():
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=COMMAND_S)
