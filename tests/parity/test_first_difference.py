"""The first difference of two sequences, and what a view leaves out."""

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flame.roles import inbox
from parity.derived import server_input_sequence
from parity.derived.server_input_sequence import ReleasedRow, ReleasedUpdates, StepEffect, View
from parity.explainer.first_difference import parting

EXACT = View(False, True, frozenset({"accepted"}))
LOGICAL = View(True, True, frozenset({"accepted"}))

keys = st.tuples(
    st.integers(0, 3),
    st.just(server_input_sequence.UPDATE),
    st.sampled_from(["t0", "t1"]),
    st.integers(0, 2),
)
steps = st.lists(
    st.tuples(keys, st.sampled_from("ab"), st.lists(st.sampled_from("xyz"), max_size=2)), max_size=8
)


def sequence(steps: list[tuple[Any, str, list[str]]]) -> ReleasedUpdates:
    """Return a sequence with one row and its effects in each step."""
    done: list[StepEffect] = []
    found = ReleasedUpdates(effects=lambda: done)
    for number, (key, content, effects) in enumerate(steps):
        found.rows.append(ReleasedRow(key, content, 0, number, number))
        done += [StepEffect(number, 0, {"kind": effect, "id": number}) for effect in effects]
        found.last = number
    return found


@pytest.mark.slow
@given(steps, steps)
def test_the_first_difference_is_found(one: Any, two: Any) -> None:
    """The key of a row differs, or its content, or, after equal rows, an effect."""
    found = parting(sequence(one), sequence(two), EXACT)
    naive = None
    for number in range(max(len(one), len(two))):
        if number >= len(one) or number >= len(two) or one[number][0] != two[number][0]:
            naive = (number, "row")
        elif one[number][1] != two[number][1]:
            naive = (number, "content")
        elif one[number][2] != two[number][2]:
            naive = (number, "effects")
        if naive is not None:
            break
    assert (None if found is None else (found.index, found.what)) == naive


@pytest.mark.slow
@given(steps)
def test_a_logical_view_ignores_the_clock(one: Any) -> None:
    later = [((key[0] + 7, *key[1:]), content, effects) for key, content, effects in one]
    assert parting(sequence(one), sequence(later), LOGICAL) is None
    assert (parting(sequence(one), sequence(later), EXACT) is None) == (not one)


def test_it_does_not_matter_which_rows_share_a_step() -> None:
    """One run released two rows in one step, the other one in two steps."""
    apart = sequence([((1, 5, "t0", 1), "a", ["x"]), ((2, 5, "t1", 2), "a", ["y"])])
    done = [effect._replace(step=0) for effect in apart.effects()]
    together = ReleasedUpdates([replace(row, step=0) for row in apart.rows], lambda: done)
    assert parting(apart, together, EXACT) is None
    done[1] = StepEffect(0, 0, {"kind": "z"})
    found = parting(apart, together, EXACT)
    assert found is not None
    assert (found.index, found.what, found.step) == (1, "effects", (1, 0))


def test_effects_before_the_first_row_differ_at_no_row() -> None:
    one = ReleasedUpdates(effects=lambda: [StepEffect(0, 0, {"kind": "x"})], last=0)
    two = ReleasedUpdates(effects=lambda: [StepEffect(0, 0, {"kind": "y"})], last=0)
    found = parting(one, two, EXACT)
    assert found is not None
    assert (found.index, found.what, found.step) == (None, "effects", (0, 0))


ASSIGN = {
    "kind": "send",
    "to": "t0",
    "msg": {"id": 3, "stamp": 5, "due": 9, "sent_now": 6, "payload": {"blob": "ab"}},
}


def test_a_view_leaves_out_only_what_depends_on_the_clock() -> None:
    assert EXACT.bare(ASSIGN)["msg"] == {"id": 3, "stamp": 5, "due": 9, "payload": {"blob": "ab"}}
    assert LOGICAL.bare(ASSIGN)["msg"] == {"id": 3, "payload": {"blob": "ab"}}
    record = {"at": {"cycle": 4}, "delay_ns": 7, "interval_ns": [1, 2], "id": 1}
    assert LOGICAL.bare(record) == {"at": {"cycle": 4}, "id": 1}
    assert EXACT.bare(record) == record
    assert LOGICAL.bare({"kind": "set_timer", "at": 9, "key": [9, 4, "t0", 1]}) == {
        "kind": "set_timer",
        "key": [4, "t0", 1],
    }


def test_the_ranks_equal_those_of_the_inbox() -> None:
    names = ("STOP", "FAULT", "JOIN", "EVAL", "TIMER", "UPDATE")
    assert [getattr(server_input_sequence, name) for name in names] == [
        getattr(inbox, name) for name in names
    ]
