"""The roll-up: whatever is missing, and however nodes are grouped, the root has the same values."""

from math import isclose

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flame.telemetry.metric_tree import KEYS, Metrics, Total, key_of, roll_up

PASSED_ON = [name for name, key in KEYS.items() if key.reduction != "own"]
VALUES = st.tuples(st.floats(-1e6, 1e6), st.floats(0.5, 1e4))
NODES = st.lists(st.dictionaries(st.sampled_from(PASSED_ON), VALUES), max_size=30)


def are_equal(one: Metrics, other: Metrics) -> bool:
    """Return whether metrics are equal to 1e-9 of their size."""
    return one.keys() == other.keys() and all(
        isclose(a, b, rel_tol=1e-9, abs_tol=1e-6)
        for key in one
        for a, b in zip(one[key], other[key], strict=True)
    )


@pytest.mark.slow
@given(NODES, st.integers(1, 7))
def test_groups_change_nothing(nodes: list[Metrics], groups: int) -> None:
    size = -(-len(nodes) // groups) or 1
    parts = [nodes[at : at + size] for at in range(0, len(nodes), size)]
    assert are_equal(roll_up(map(roll_up, parts)), roll_up(nodes))


@pytest.mark.slow
@given(NODES)
def test_time_may_be_cut_anywhere(rows: list[Metrics]) -> None:
    whole = Total()
    for number, row in enumerate(rows):
        whole.add(row)
        if number % 3 == 0:
            whole.value()
    assert are_equal(whole.value(), roll_up(rows))


def test_a_node_without_a_key_has_no_weight_in_its_mean() -> None:
    """With one weight for all keys, the root would have 0.58."""
    silent: Metrics = {"samples": (30.0, 1)}
    fast = roll_up([{"loss": (0.5, 10.0), "samples": (10.0, 1)}, silent])
    slow = roll_up([{"loss": (1.0, 10.0), "samples": (10.0, 1)}])
    assert roll_up([fast, slow]) == {"loss": (0.75, 20.0), "samples": (50.0, 3)}


def test_a_peak_is_a_maximum_and_not_a_mean() -> None:
    parts: list[Metrics] = [{"late_s": (0.1, 1)}, {"late_s": (0.9, 1)}]
    assert roll_up(parts)["late_s"][0] == 0.9


def test_what_the_server_measures_stays_at_the_root() -> None:
    assert roll_up([{"score": (0.9, 1), "eval.mcc": (0.5, 1)}]) == {}
    total = Total()
    total.add({"score": (0.8, 1)})
    total.add({"score": (0.9, 1)})
    assert total.value() == {"score": (0.9, 1)}


def test_an_undeclared_key_is_an_error() -> None:
    with pytest.raises(KeyError):
        key_of("speed")
