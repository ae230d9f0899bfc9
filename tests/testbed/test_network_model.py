"""Messages on a long line, against TCP's slow start counted segment by segment."""

import pytest

from flame.config.testbed import Testbed
from flame.core.time import in_seconds, seconds
from flame.testbed.network_model import SharedNetwork
from tests.testbed.made_up import SEGMENT, slow_start_s

TRIP_S = 0.2


def times(sizes, mbit=5, rest_s=0.0, slow_start=(), draw=0, **more):
    """Seconds until each message has left, when each is sent `rest_s` after the one before."""
    worker = {"unit_s": 0, "down_mbit": mbit, "delay_s": TRIP_S / 2, **more}
    hosts = Testbed(workers={"w0": worker}, slow_start=dict(slow_start))
    network, now, took = SharedNetwork(hosts, "down", draw), 0, []
    for segments in sizes:
        network.send(now, "w0", segments * SEGMENT, None)
        while not network.advance(end := network.next_end()):
            pass
        took.append(in_seconds(end - now))
        now = end + seconds(rest_s)
    return took


@pytest.mark.slow
@pytest.mark.parametrize("mbit", [0.3, 5, 20, 1000])
@pytest.mark.parametrize("segments", [1, 10, 11, 55, 220, 3000])
def test_a_new_connection_starts_slowly(segments, mbit):
    expected = slow_start_s(segments * SEGMENT, mbit * 125_000, TRIP_S)
    assert times([segments], mbit) == [pytest.approx(expected, rel=0.01)]


def test_a_rest_loses_the_window_unless_the_sender_keeps_it():
    cold, warm = slow_start_s(25 * SEGMENT, 625_000, TRIP_S), 25 * SEGMENT / 625_000
    assert times([25, 25]) == pytest.approx([cold, warm], rel=0.01)
    assert times([25, 25], rest_s=5) == pytest.approx([cold, cold], rel=0.01)
    kept = times([25, 25], rest_s=5, slow_start={"down_idle": None})
    assert kept == pytest.approx([cold, warm], rel=0.01)


def test_a_connection_stalls_once_when_it_overshoots_its_line():
    def lost_s(sizes, draw):
        pairs = zip(times(sizes, draw=draw, down_stall_s=3), times(sizes), strict=True)
        return [stalled - plain for stalled, plain in pairs]

    first, second, third = lost_s([220] * 3, 0)
    assert (first, third) == pytest.approx((0, 0), abs=0.2)
    assert 0.2 < second < 6
    assert sum(lost_s([220] * 2, draw)[1] for draw in range(200)) == pytest.approx(600, rel=0.1)
    assert lost_s([25] * 3, 0) == pytest.approx([0] * 3)
