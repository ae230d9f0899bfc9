"""Policies for K and C: constant, or following the number of uploads that bins need."""

from itertools import pairwise
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError

from flame.config import Condition
from flame.policies.sizes import Sizes, SizesView, Static, VarTracking

Close = tuple[int, bool]
"""Uploads of the bin, and whether the close committed."""
SMALL = VarTracking(target=2, step=2, window=2, goal_min=2, goal_max=8)


def sampled(
    rule: VarTracking | Static, start: Sizes, closes: list[Close], clients: int = 12
) -> list[Sizes]:
    """Return K and C of the first cycle, and after each cycle."""
    found, state = [], None
    for pooled, committed in [(0, False), *closes]:
        sizes, state = rule.sample(SizesView(start, clients, pooled, committed), state)  # type: ignore[arg-type]
        found.append(sizes)
    return found


def test_static_always_uses_the_sizes_of_the_condition() -> None:
    assert set(sampled(Static(), Sizes(4, 6), [(4, False), (900, True), (4, True)])) == {
        Sizes(4, 6)
    }
    assert Static().possible(Sizes(4, 6), 5) == (Sizes(4, 6),)


def test_the_example_of_the_docstring() -> None:
    closes = [
        (4, False),
        (8, False),
        (12, False),
        (18, True),
        (8, True),
        (8, True),
        (6, False),
        (10, True),
    ]
    assert sampled(SMALL, Sizes(4, 6), closes) == [
        (4, 6),
        (4, 6),
        (4, 6),
        (6, 9),
        (8, 12),
        (8, 12),
        (6, 9),
        (4, 6),
        (6, 9),
    ]


def test_the_defaults_are_those_of_the_original_code() -> None:
    rule = VarTracking()
    assert (rule.target, rule.step, rule.window, rule.goal_min, rule.goal_max) == (15, 2, 6, 5, 15)


def test_a_long_bin_raises_k_before_it_commits() -> None:
    raised = sampled(SMALL, Sizes(4, 4), [(number, False) for number in range(4, 60, 4)])
    assert [sizes.goal for sizes in raised[:6]] == [4, 4, 4, 6, 8, 8]
    assert {sizes.goal for sizes in sampled(SMALL, Sizes(6, 6), [(1, False)] * 9)} == {6}


def test_bins_before_the_window_are_forgotten() -> None:
    wide, narrow = (SMALL.model_copy(update={"window": window}) for window in (3, 1))
    closes = [(30, True), (1, True), (1, True), (1, True)]
    assert [sizes.goal for sizes in sampled(wide, Sizes(4, 4), closes)] == [4, 6, 8, 6, 4]
    assert [sizes.goal for sizes in sampled(narrow, Sizes(4, 4), closes)] == [4, 6, 4, 2, 2]


@pytest.mark.parametrize(
    ("rule", "goal", "concurrency"),
    [
        ({}, 8, 12),
        ({"concurrency_max": 9}, 8, 9),
        ({"concurrency_max": 8}, 8, 8),
        ({"goal_max": 5}, 5, 8),
        ({"concurrency_min": 6}, 8, 12),
    ],
)
def test_c_is_proportional_to_k_within_its_bounds(
    rule: dict[str, int], goal: int, concurrency: int
) -> None:
    """K0 = 4 and C0 = 6, so K = 5 gives C = 7.5, which is rounded up."""
    *_, last = sampled(SMALL.model_copy(update=rule), Sizes(4, 6), [(900, False)] * 9)
    assert last == (goal, concurrency)


def test_c_stays_over_its_lower_bound_and_over_k() -> None:
    short = [(1, True)] * 5
    assert sampled(SMALL.model_copy(update={"concurrency_min": 5}), Sizes(4, 6), short)[-1] == (
        2,
        5,
    )
    assert sampled(SMALL, Sizes(4, 4), short)[-1] == (2, 2)
    assert sampled(SMALL, Sizes(8, 9), [(900, True)], clients=9)[-1] == (8, 9)


RULES = st.builds(
    VarTracking,
    target=st.integers(1, 5),
    step=st.integers(1, 4),
    window=st.integers(1, 4),
    goal_min=st.integers(1, 4),
    goal_max=st.integers(5, 12),
    concurrency_min=st.none() | st.integers(1, 5),
    concurrency_max=st.none() | st.integers(12, 15),
)


@pytest.mark.slow
@given(
    RULES, st.integers(0, 8), st.lists(st.tuples(st.integers(0, 90), st.booleans()), max_size=40)
)
def test_k_changes_by_at_most_one_step_and_both_stay_within_bounds(
    rule: VarTracking, more: int, closes: list[Close]
) -> None:
    start = Sizes(5, 5 + more)
    found = sampled(rule, start, closes, clients=15)
    assert all(abs(one.goal - other.goal) <= rule.step for one, other in pairwise(found))
    assert all(
        rule.goal_min <= sizes.goal <= min(rule.goal_max, sizes.concurrency) for sizes in found
    )
    assert all(sizes.concurrency <= (rule.concurrency_max or 15) for sizes in found)
    assert set(found) <= set(rule.possible(start, 15))


@pytest.mark.slow
@given(RULES, st.integers(1, 80))
def test_with_a_constant_need_k_reaches_the_target_and_stays(rule: VarTracking, need: int) -> None:
    """All bins commit after `need` uploads, whatever K is."""
    state, pooled, committed, goals = None, 0, False, []
    for _ in range(400):
        sizes, state = rule.sample(SizesView(Sizes(5, 5), 15, pooled, committed), state)
        goals.append(sizes.goal)
        pooled = sizes.goal + (0 if committed else pooled)
        committed = pooled >= need
    last, cycles = goals[-1], -(-need // goals[-1])
    assert len(set(goals[-100:])) == 1
    assert cycles <= rule.target or last == rule.goal_max
    lower = max(last - rule.step, rule.goal_min)
    assert last == lower or last * cycles > rule.target * lower


def condition(**changes: Any) -> Condition:
    plain = {"clients": 10, "buffer_size": 4, "concurrency": 6, "stop": {"cycles": 5}}
    sizes = {"type": "var_tracking", "goal_min": 2, "goal_max": 8} | changes.pop("sizes", {})
    return Condition.model_validate(plain | changes | {"sizes": sizes})


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        (
            {"buffer_size": 1},
            (
                "`buffer_size` K = 1 is outside `sizes.goal_min` = 2 .. `sizes.goal_max` = 8;"
                " choose a `buffer_size` within"
            ),
        ),
        ({"buffer_size": 9, "concurrency": 9}, "`buffer_size` K = 9 is outside"),
        (
            {"sizes": {"goal_max": 3}},
            "`buffer_size` K = 4 is outside `sizes.goal_min` = 2 .. `sizes.goal_max` = 3",
        ),
        (
            {"sizes": {"goal_max": 11}},
            r"`sizes.goal_max` = 11 is over `clients` N = 10: .* lower it \(`goal_max: 10`\)",
        ),
        (
            {"sizes": {"concurrency_max": 12}},
            "`sizes.concurrency_max` = 12 is over `clients` N = 10: slots would stay empty",
        ),
        (
            {"sizes": {"concurrency_max": 7}},
            "`sizes.concurrency_max` = 7 is under `sizes.goal_max` = 8: .* lower `goal_max` to 7",
        ),
        (
            {"sizes": {"concurrency_min": 7}},
            "`concurrency` C = 6 is outside 7 .. 10, the bounds of C in `sizes`",
        ),
        (
            {"concurrency": 9, "sizes": {"concurrency_max": 8}},
            "`concurrency` C = 9 is outside 1 .. 8",
        ),
        (
            {"limits": {"max_rejects": 7}},
            "`limits.max_rejects` is 7, but the server waits for K = 8 updates; use at least 8",
        ),
    ],
)
def test_invalid_bounds_are_refused_with_field_value_and_remedy(
    changes: dict[str, Any], says: str
) -> None:
    with pytest.raises(ValidationError, match=says):
        condition(**changes)


def test_the_limit_on_rejects_follows_the_current_c() -> None:
    assert [condition().max_rejects(c) for c in (6, 9)] == [60, 90]
    assert condition(limits={"max_rejects": 8}).max_rejects(9) == 8
