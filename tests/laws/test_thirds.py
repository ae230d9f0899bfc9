"""Between them, the thirds that CI runs have each slow test."""

import subprocess
import sys
from itertools import product
from pathlib import Path

import pytest

from tests.thirds import THIRDS, in_third
from tests.waiting import COMMAND_S

ROOT = Path(__file__).parents[2]
SINGLES = [f"tests/test_a.py::test_{number}" for number in range(30)]
MATRIX = [f"tests/test_a.py::test_all[{a}-{b}]" for a, b in product("abc", "xyz")]


def test_each_test_is_in_one_third():
    dealt = [test for third in THIRDS for test in in_third(third, SINGLES + MATRIX)]
    assert sorted(dealt) == sorted(SINGLES + MATRIX)


@pytest.mark.parametrize("third", THIRDS)
def test_a_third_has_each_value_of_a_matrix(third):
    cases = "".join(test.partition("[")[2] for test in in_third(third, MATRIX))
    assert sorted(filter(str.isalpha, cases)) == [*"abcxyz"]


@pytest.mark.parametrize("third", THIRDS)
def test_a_third_has_all_tests_of_releases(third):
    tests = {f"tests/releases/test_stored.py::test_opens[{number}]" for number in range(3)}
    assert in_third(third, tests) == tests


@pytest.mark.parametrize("third", THIRDS)
def test_a_new_test_moves_no_other(third):
    new = "tests/test_a.py::test_new"
    assert in_third(third, [new, *SINGLES]) - {new} == in_third(third, SINGLES)


@pytest.mark.slow
def test_the_option_deals_the_slow_cases_of_a_file():
    def collected(*options):
        command = [sys.executable, "-m", "pytest", "--collect-only", "--verbosity=-1", *options]
        printed = subprocess.check_output(
            [*command, "-m", "slow", "tests/laws"], cwd=ROOT, timeout=COMMAND_S
        )
        return [line for line in printed.decode().splitlines() if "::" in line]

    slow = collected()
    assert set() < set(collected("--third", "2")) == in_third(2, slow) < set(slow)
