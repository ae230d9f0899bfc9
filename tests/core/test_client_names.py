"""Names and values that are created when they are used behave like a tuple and a dict."""

import pickle

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flame.core.client_names import Derived, InTurn, Lazy, Names, Same


@pytest.mark.parametrize("count", [0, 1, 9, 10, 11, 100, 1001])
def test_names_are_a_sequence(count: int) -> None:
    width = len(str(max(count - 1, 0)))
    plain, names = tuple(f"t{number:0{width}}" for number in range(count)), Names(count)
    assert (*names,) == plain
    assert sorted(names) == [*plain]
    assert [names[place] for place in range(count)] == [*plain]
    assert [names.index(name) for name in plain] == [*range(count)]
    assert names[1:7:2] == [*plain[1:7:2]]
    assert (names == Names(count), names == Names(count + 1)) == (True, False)


@pytest.mark.slow
@given(st.text("t0129 ²٣a-", max_size=4))
def test_only_a_name_is_among_the_names(text: str) -> None:
    assert (text in Names(100)) == (text in {f"t{number:02}" for number in range(100)})


def test_an_index_within_bounds() -> None:
    names = Names(20)
    assert (names.index("t07", 3), names.index("t07", 3, 8), names.index("t17", -5)) == (7, 7, 17)
    for wrong in (("t7",), ("t20",), ("t07", 8), ("t07", 0, 7)):
        with pytest.raises(ValueError, match="t"):
            names.index(*wrong)  # type: ignore[arg-type]


def test_a_value_is_created_once_and_when_it_is_used() -> None:
    made: list[str] = []

    def make(name: str) -> str:
        made.append(name)
        return name.upper()

    values = Lazy(Names(3), make)
    assert (len(values), [*values], "t1" in values, "t3" in values, made) == (
        3,
        ["t0", "t1", "t2"],
        True,
        False,
        [],
    )
    assert (values["t1"], values["t1"], values.get("t9"), made) == ("T1", "T1", None, ["t1"])
    values.add("late", "LATE")
    assert dict(values) == {"t0": "T0", "t1": "T1", "t2": "T2", "late": "LATE"}
    with pytest.raises(KeyError):
        values["t3"]


def test_created_values_are_pickled() -> None:
    values = Lazy(Names(3), str.upper)
    mine = values["t1"]
    again = pickle.loads(pickle.dumps(values))
    assert (again["t1"], dict(again)) == (mine, dict(values))


def test_one_value_for_all_names() -> None:
    same = Same(Names(3), 7)
    assert dict(same) == dict.fromkeys(("t0", "t1", "t2"), 7)
    assert ([*same.values()], min(same.values()), len(same.values())) == ([7, 7, 7], 7, 3)
    with pytest.raises(KeyError):
        same["t3"]


def test_values_are_dealt_in_turn() -> None:
    dealt = InTurn(Names(5), "ab")
    assert [*dealt.items()] == [(name, dealt[name]) for name in dealt]
    assert ("".join(dealt.values()), dealt.get("t5"), "t4" in dealt) == ("ababa", None, True)


def test_derived_values_are_made_again_after_a_pickle() -> None:
    values = Derived(Names(3), str.upper)
    assert (values["t1"], values.used()) == ("T1", ["t1"])
    copy = pickle.loads(pickle.dumps(values))
    assert (copy.used(), copy["t1"]) == ([], "T1")
