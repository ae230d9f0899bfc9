"""Deals the slow tests into the three parts of which CI runs one."""

from collections import Counter
from zlib import crc32

THIRDS = (1, 2, 3)
IN_EVERY_THIRD = "tests/releases/"
"""No commit may break what an earlier release has stored."""


def in_third(third, test_ids):
    """Return the ids of the slow tests that belong to a third.

    A test's name decides where its first case goes, so a new test moves no other. Its further cases
    follow in turn, and each three begin one further. Otherwise a parameter with three values would
    always give a third the same one.
    """
    dealt, chosen = Counter(), set()
    for test_id in test_ids:
        test = test_id.partition("[")[0]
        case = dealt[test]
        dealt[test] += 1
        place = (crc32(test.encode()) + case + case // 3) % 3
        if THIRDS[place] == third or test.startswith(IN_EVERY_THIRD):
            chosen.add(test_id)
    return chosen
