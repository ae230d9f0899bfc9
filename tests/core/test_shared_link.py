"""The shared link against a plain computation in exact fractions."""

import random
import sys

import pytest

from flame.core.shared_link import SharedLink
from tests.testbed.made_up import plain_ends


def ends_of(rate, transfers):
    """transfers: (start, bytes, limit, weight), by start."""
    link, ends = SharedLink(rate), {}
    for number, transfer in enumerate([*transfers, None]):
        while (at := link.next_end()) is not None and (transfer is None or at <= transfer[0]):
            ends[link.finish()] = at
        if transfer:
            link.start(*transfer, number)
    return [ends[number] for number in range(len(transfers))]


def test_what_a_slow_line_leaves_goes_to_the_others():
    transfers = [(0, 20, 2, 1), (0, 8, 99, 1), (0, 16, 99, 1)]
    assert ends_of(10, transfers) == pytest.approx([10, 2, 3])


@pytest.mark.parametrize("seed", range(60))
def test_transfers_end_when_max_min_fairness_says(seed):
    rng = random.Random(seed)
    rate, limits = rng.choice([4, 40, 100, 10**14]), [4, 8, 20, 40, 400, 10**14]
    transfers = sorted(
        (rng.randrange(30), rng.randint(1, 200), rng.choice(limits), rng.choice([1, 1, 2, 4]))
        for _ in range(30)
    )
    assert ends_of(rate, transfers) == pytest.approx(plain_ends(rate, transfers), abs=1e-6)


@pytest.mark.slow
def test_the_work_for_a_transfer_does_not_grow_with_their_number():
    def lines_each(count):
        rng, lines = random.Random(1), 0
        transfers = [(n / count, rng.uniform(5, 50), rng.uniform(1, 9), 1) for n in range(count)]

        def trace(*_):
            nonlocal lines
            lines += 1
            return trace

        before = sys.gettrace()
        sys.settrace(trace)
        try:
            ends_of(3 * count, transfers)
        finally:
            sys.settrace(before)
        return lines / count

    assert lines_each(4000) < 1.2 * lines_each(250)
