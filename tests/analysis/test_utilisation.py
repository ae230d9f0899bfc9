"""How clients spent their time, compared with samples taken at many instants."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flame.analysis.availability import Stretch, available, clip, common, length, merge
from flame.analysis.costs.time_breakdown import SHARES, overall, time_shares
from flame.analysis.run_metrics import LearningRun
from flame.analysis.sessions import sessions
from flame.fleet.availability import traces
from tests.analysis.conftest import records

STRETCHES = st.lists(
    st.tuples(st.integers(0, 40), st.integers(0, 40)).map(lambda pair: (min(pair), max(pair)))
)
STEP = 200_000_000


def instants(stretches: list[Stretch]) -> set[int]:
    return {instant for begin, end in stretches for instant in range(begin, end)}


@pytest.mark.slow
@given(STRETCHES, STRETCHES, st.integers(0, 40), st.integers(0, 40))
def test_stretches_are_sets_of_instants(
    one: list[Stretch], other: list[Stretch], begin: int, end: int
) -> None:
    assert instants(merge(one)) == instants(one)
    assert all(left[1] < right[0] for left, right in zip(merge(one), merge(one)[1:], strict=False))
    assert length(one) == len(instants(one))
    assert common(one, other) == len(instants(one) & instants(other))
    assert instants(list(clip(one, begin, end))) == instants(one) & set(range(begin, end))


def is_there(learned: LearningRun, node: str, at: int) -> bool:
    """Return whether a client can train at an instant, from its trace and the population only."""
    population = learned.run.condition.population
    joins, leaves = population.joins.get(node, 0) * 1e9, population.leaves.get(node, 1e18) * 1e9
    return joins <= at < leaves and traces(learned.run.condition)[node].available(at)


@pytest.mark.slow
def test_shares_agree_with_sampled_instants(away: LearningRun) -> None:
    modelled = {each["id"]: each["delay_ns"] for each in records(away.run.path, "trainer_round")}
    work: dict[str, list[Stretch]] = {}
    for each in records(away.run.path, "dispatch"):
        if each["id"] in modelled:
            done = each["stamp_ns"] + each["delay_ns"] - each["up_ns"]
            work.setdefault(each["trainer"], []).append((done - modelled[each["id"]], done))
    looked = range(STEP // 2, away.end, STEP)
    table = time_shares(away.run, away.end)[0]
    assert table["trainer"].to_list() == list(away.run.condition.nodes)
    for row in table.iter_rows(named=True):
        busy = [
            any(begin <= at < end for begin, end in work.get(row["trainer"], ())) for at in looked
        ]
        there = [is_there(away, row["trainer"], at) for at in looked]
        gone = sum(not here and not works for here, works in zip(there, busy, strict=True))
        assert row["computing"] == pytest.approx(sum(busy) / len(looked), abs=0.02)
        assert row["away"] == pytest.approx(gone / len(looked), abs=0.02)
        assert sum(row[name] for name in SHARES) == pytest.approx(1)
    assert table["away"].max() > 0.2
    assert table["computing"].max() > 0.1


def test_without_absences_no_time_is_spent_away(plain: LearningRun) -> None:
    table = time_shares(plain.run, plain.end)[0]
    assert table["away"].to_list() == [0.0] * 6
    assert table["assigns"].sum() == len(records(plain.run.path, "dispatch"))
    assert overall(table)["computing"] == pytest.approx(table["computing"].sum() / 6)
    assert overall(table.clear()) == {}


def test_sessions_follow_the_traces_and_contain_every_assignment(away: LearningRun) -> None:
    table = sessions(away)
    for row in table.iter_rows(named=True):
        middle = round((row["begin_s"] + row["end_s"]) / 2 * 1e9)
        assert is_there(away, row["trainer"], middle)
        assert row["length_s"] == pytest.approx(row["end_s"] - row["begin_s"])
        assert not is_there(away, row["trainer"], round(row["end_s"] * 1e9)) or row[
            "end_s"
        ] == pytest.approx(away.end / 1e9)
    spent = {node: length(there) / 1e9 for node, there in available(away.run, away.end).items()}
    totals = {node: table.filter(table["trainer"] == node)["length_s"].sum() for node in spent}
    assert totals == pytest.approx(spent)
    assigns = [each for each in records(away.run.path, "dispatch") if each["stamp_ns"] < away.end]
    met = [each["id"] for each in assigns if is_there(away, each["trainer"], each["stamp_ns"])]
    assert table["assigns"].sum() == len(met)
    assert table["uploads"].sum() == sum(
        each["accepted"] and each["id"] in met for each in records(away.run.path, "accepted")
    )
    assert 0 < table["uploads"].sum() <= len(met) < len(assigns)
    assert set(table["cut"].to_list()) == {True, False}


def test_without_absences_each_client_has_one_session(plain: LearningRun) -> None:
    table = sessions(plain)
    assert table.select("begin_s", "end_s", "cut").unique().rows() == [(0.0, plain.end / 1e9, True)]
    assert table.height == 6
