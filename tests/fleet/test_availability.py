"""Availability traces of each kind, and their statistics compared with published ones."""

import json
from collections.abc import Callable, Iterable, Mapping
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from flame.config import Condition
from flame.config.condition import Availability
from flame.core.availability_trace import ALWAYS, NEVER, Event, State, Trace
from flame.core.time import SECOND, in_seconds, seconds
from flame.fleet import availability
from flame.fleet.availability import GRID, HORIZON, traces
from tests.recorded import shared
from tests.refusals import assert_refused

PHONES = "devices/device_traces_300x6d.json"
GENERATED = ["syn_10", "syn_20", "syn_50", "phone_2st", "phone_3st_50", "phone_3st_75"]


def make_traces(clients: int = 3, seed: int = 1, **availability: Any) -> Mapping[str, Trace]:
    """Return the traces of a condition with these settings."""
    plain = {
        "stop": {"cycles": 1},
        "clients": clients,
        "buffer_size": 1,
        "concurrency": 1,
        "seed": seed,
        "availability": availability,
    }
    return traces(Condition.model_validate(plain))


@pytest.fixture
def store(tmp_path: Path) -> Callable[[Any], str]:
    """Return a function that writes a JSON file and returns its path."""

    def write(value: Any) -> str:
        (tmp_path / "traces.json").write_text(json.dumps(value))
        return str(tmp_path / "traces.json")

    return write


# ---- statistics


def shares(found: Iterable[Trace]) -> dict[State, float]:
    """Return the share of time in each state, over one lap of each trace."""
    spent: dict[State, int] = {"AVL_TRAIN": 0, "AVL_EVAL": 0, "UN_AVL": 0}
    for trace in found:
        for (begin, end), state in zip(
            pairwise((*trace.instants, trace.period or seconds(HORIZON))), trace.states, strict=True
        ):
            spent[state] += end - begin
    return {state: time / sum(spent.values()) for state, time in spent.items()}


def stays(found: Iterable[Trace]) -> tuple[list[float], list[float]]:
    """Return the durations (s) of sessions and of gaps that lie completely within a lap."""
    lengths: tuple[list[float], list[float]] = ([], [])
    for trace in found:
        training = [
            (instant, state == "AVL_TRAIN")
            for instant, state in zip(trace.instants, trace.states, strict=True)
        ]
        turns = [later for earlier, later in pairwise(training) if earlier[1] != later[1]]
        for (begin, session), (end, _) in pairwise(turns):
            lengths[0 if session else 1].append(in_seconds(end - begin))
    return lengths


def quantiles(values: list[float], *at: float) -> list[float]:
    return [float(value) for value in np.quantile(values, at)]


# ---- off, and what all have in common


@pytest.mark.parametrize(
    "availability", [{}, {"trace": "syn_0"}, {"time_scale": 7, "abandon_s": 90}]
)
def test_without_a_trace_clients_are_always_available(availability: dict[str, Any]) -> None:
    assert make_traces(**availability) == {"t0": ALWAYS, "t1": ALWAYS, "t2": ALWAYS}


@pytest.mark.slow
@pytest.mark.parametrize("kind", GENERATED)
def test_a_trace_depends_only_on_the_client(kind: str) -> None:
    few, more = make_traces(11, trace=kind), make_traces(12, seed=2, trace=kind)
    assert list(few) == [f"t{number:02}" for number in range(11)]
    assert all(more[node] == trace for node, trace in few.items())
    assert len(set(few.values())) == 11


@pytest.mark.slow
@pytest.mark.parametrize("kind", GENERATED)
@given(scale=st.sampled_from([1, 2, 60, 3600, 0.5]), t=st.integers(0, 2 * HORIZON))
def test_time_scale_divides_every_instant(kind: str, scale: float, t: int) -> None:
    plain, scaled = (
        make_traces(1, trace=kind)["t0"],
        make_traces(1, trace=kind, time_scale=scale)["t0"],
    )
    assert scaled.instants == tuple(round(instant / scale) for instant in plain.instants)
    assert scaled.period == seconds(HORIZON / scale)
    assert scaled.state(round((t + 0.5) * SECOND / scale)) == plain.state(round((t + 0.5) * SECOND))


def test_time_scale_divides_the_abandon_timeout() -> None:
    assert Availability(abandon_s=90).abandon_ns == 90 * SECOND
    assert Availability(abandon_s=90, time_scale=60).abandon_ns == 1.5 * SECOND
    assert Availability(trace="syn_10", time_scale=60).abandon_ns is None


# ---- synthetic


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "share"), [("syn_10", 0.1), ("syn_20", 0.2), ("syn_50", 0.5)])
def test_a_synthetic_trace_is_away_for_its_share_of_a_grid(kind: str, share: float) -> None:
    found = list(make_traces(40, trace=kind).values())
    assert shares(found)["UN_AVL"] == pytest.approx(share, abs=0.01)
    assert all(instant % (GRID * SECOND) == 0 for trace in found for instant in trace.instants)
    assert {trace.period for trace in found} == {HORIZON * SECOND}
    gaps = stays(found)[1]
    assert sum(gaps) / len(gaps) == pytest.approx(GRID / (1 - share), rel=0.05), (
        "cells are away by themselves"
    )


# ---- phones that are made


@pytest.mark.slow
def test_generated_phones_have_the_published_quantiles() -> None:
    found = list(make_traces(600, trace="phone_2st").values())
    sessions, gaps = stays(found)
    assert quantiles(sessions, 0.5, 0.75) == [
        pytest.approx(615, rel=0.1),
        pytest.approx(54 * 60, rel=0.1),
    ]
    assert quantiles(gaps, 0.5) == [pytest.approx(144, rel=0.25)], (
        "few gaps are near the median, so it moves easily"
    )
    assert quantiles(gaps, 0.75, 0.9) == [
        pytest.approx(3.1 * 3600, rel=0.1),
        pytest.approx(11.7 * 3600, rel=0.1),
    ]
    assert shares(found)["AVL_TRAIN"] == pytest.approx(0.16, abs=0.015)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "published"),
    [("phone_3st_50", (0.16, 0.35, 0.49)), ("phone_3st_75", (0.16, 0.19, 0.65))],
)
def test_generated_phones_with_an_evaluation_state_have_the_published_shares(
    kind: str, published: tuple[float, ...]
) -> None:
    assert list(shares(make_traces(600, trace=kind).values()).values()) == pytest.approx(
        published, abs=0.02
    )


@pytest.mark.slow
@given(number=st.integers(0, 299), t=st.integers(0, HORIZON * SECOND))
def test_the_evaluation_state_does_not_change_the_sessions_of_a_phone(number: int, t: int) -> None:
    node = f"t{number:03}"
    two, low, high = (
        EACH[kind][node].state(t) for kind in ("phone_2st", "phone_3st_50", "phone_3st_75")
    )
    assert (two == "AVL_TRAIN") == (low == "AVL_TRAIN") == (high == "AVL_TRAIN")
    assert low == "AVL_EVAL" or high != "AVL_EVAL"
    assert two != "AVL_EVAL"


EACH = {
    kind: make_traces(300, trace=kind) for kind in ("phone_2st", "phone_3st_50", "phone_3st_75")
}


@pytest.mark.slow
def test_generated_phones_are_in_steady_state_from_the_start() -> None:
    quarters = [
        sum(trace.available(seconds(HORIZON * part / 8)) for trace in EACH["phone_2st"].values())
        for part in range(8)
    ]
    assert all(25 <= count <= 75 for count in quarters), (
        f"about 48 of 300 are there at any time, not {quarters}"
    )


# ---- phones that were recorded


@pytest.mark.parametrize("key", ["2st", "3st_50", "3st_75"])
def test_generated_phones_resemble_recorded_ones(key: str) -> None:
    path = str(shared(PHONES))
    assert_refused(lambda: make_traces(3, trace="file", path=path, key=key), "skip_s: 300")
    recorded = list(make_traces(300, trace="file", path=path, key=key, skip_s=300).values())
    sessions, gaps = stays(recorded)
    ours, others = stays(EACH[f"phone_{key}"].values())
    assert quantiles(ours, 0.25, 0.75, 0.9) == [
        pytest.approx(value, rel=0.25) for value in quantiles(sessions, 0.25, 0.75, 0.9)
    ]
    assert quantiles(others, 0.25, 0.75, 0.9) == [
        pytest.approx(value, rel=0.25) for value in quantiles(gaps, 0.25, 0.75, 0.9)
    ]
    there = shares(recorded)["AVL_TRAIN"]
    assert there == pytest.approx(0.16, abs=0.02)


def test_a_recorded_phone_loses_only_what_is_skipped_and_repeats_at_the_last_event(
    store: Callable[[Any], str],
) -> None:
    client = {
        "2st": [[0, 2], [300, 0], [400, 2], [450, 0], [500, 2]],
        "3st_50": [[0, 2], [250, 1], [900, 0]],
        "delay": 4,
    }
    path = store({"clients": {"7": client}})
    away: list[Event] = [(0, "UN_AVL"), (100 * SECOND, "AVL_TRAIN"), (150 * SECOND, "UN_AVL")]
    assert make_traces(1, trace="file", path=path, skip_s=300) == {
        "t0": Trace.of(away, 200 * SECOND)
    }
    assert (
        make_traces(1, trace="file", path=path, time_scale=100, skip_s=300)["t0"].next_available(
            2 * SECOND
        )
        == 3 * SECOND
    )
    assert make_traces(1, trace="file", path=path, key="3st_50", skip_s=300) == {
        "t0": Trace.of([(0, "AVL_EVAL")])
    }
    assert make_traces(1, trace="file", path=path)["t0"].next_change(0) == 300 * SECOND


def test_a_phone_without_a_record_beyond_its_start_is_never_there(
    store: Callable[[Any], str],
) -> None:
    path = store(
        {
            "clients": {
                "1": {"2st": [[0, 2], [300, 0]]},
                "2": {"2st": [[0, 2], [300, 0], [300, 2]]},
                "3": {"2st": []},
            }
        }
    )
    assert list(make_traces(3, trace="file", path=path, skip_s=300).values()) == [
        NEVER,
        ALWAYS,
        ALWAYS,
    ]


def test_the_recorded_phones_are_refused_without_skip_s(store: Callable[[Any], str]) -> None:
    path = store({"1": {"2st": [*availability.FORCED_START, [9000, 2]]}})
    assert_refused(lambda: make_traces(1, trace="file", path=path), "skip_s: 300")
    assert make_traces(1, trace="file", path=path, skip_s=0)["t0"].next_change(0) == 300 * SECOND


@pytest.mark.parametrize(
    "client",
    [
        {"2st": [["0", "0"], [20.0, 2.0], ["90.5", 0], ["100", 0]]},
        {"active": ["20"], "inactive": ["90.5"], "finish_time": "100"},
    ],
)
def test_numbers_may_be_in_quotes(store: Callable[[Any], str], client: Any) -> None:
    events: list[Event] = [(0, "UN_AVL"), (20 * SECOND, "AVL_TRAIN"), (90_500_000_000, "UN_AVL")]
    found = make_traces(1, trace="file", path=store({"1": client}))
    assert found["t0"] == Trace.of(events, 100 * SECOND)


def test_recorded_clients_are_assigned_in_numeric_order(store: Callable[[Any], str]) -> None:
    held = {str(number): {"2st": [[0, 0], [number, 2], [100, 0]]} for number in (10, 9, 30)}
    path = store(held)
    found = make_traces(3, trace="file", path=path, skip_s=0)
    assert [trace.next_available(0) for trace in found.values()] == [
        9 * SECOND,
        10 * SECOND,
        30 * SECOND,
    ]


def test_recorded_clients_are_reused_only_if_the_condition_allows_it(
    store: Callable[[Any], str],
) -> None:
    path = store({"clients": {"1": {"2st": [[0, 0]]}, "2": {"2st": [[0, 2]]}}})
    assert_refused(
        lambda: make_traces(3, trace="file", path=path),
        "availability.path",
        "2 clients",
        "availability.reuse: true",
    )
    assert list(make_traces(3, trace="file", path=path, reuse=True).values()) == [
        NEVER,
        ALWAYS,
        NEVER,
    ]


def test_intervals_of_fedscale_are_read(store: Callable[[Any], str]) -> None:
    client = {
        "duration": 60,
        "active": [0, 50],
        "inactive": [30, 80],
        "finish_time": 100,
        "model": "CPH1801",
    }
    late = {"duration": 5, "active": [20], "inactive": [25], "finish_time": 40, "model": "x"}
    found = list(make_traces(2, trace="file", path=store({"1": client, "2": late})).values())
    s = SECOND
    assert found[0] == Trace.of(
        [(30 * s, "UN_AVL"), (50 * s, "AVL_TRAIN"), (80 * s, "UN_AVL")], 100 * s
    )
    assert (found[1].next_available(0), found[1].next_available(25 * s)) == (20 * s, 60 * s)
    assert (
        make_traces(1, trace="file", path=store({"1": client}), skip_s=50, time_scale=10)[
            "t0"
        ].next_change(0)
        == 3 * s
    )


@pytest.mark.parametrize("events", ["[[0, 3]]", "[[-1, 0]]", "[[0, 2, 1]]", '[[0, "UN_AVL"]]', "5"])
def test_invalid_events_are_shown_in_the_message(store: Callable[[Any], str], events: str) -> None:
    held = {"1": {"2st": json.loads(events)}}
    assert_refused(
        lambda: make_traces(1, trace="file", path=store(held)),
        "availability.path",
        events.removeprefix("[").removesuffix("]"),
    )


@pytest.mark.parametrize(
    ("held", "name"),
    [
        ({"1": 5}, "`1`"),
        ({"clients": {}}, "clients"),
        ([1], "clients"),
        ({"1": {"active": [1], "inactive": [], "finish_time": 9}}, "`finish_time`"),
        ({"1": {"active": [1], "inactive": [2]}}, "`finish_time`"),
        ({"1": {"active": ["x"], "inactive": [2], "finish_time": 9}}, '"x"'),
        ({"1": {"3st_50": [], "delay": 3}}, "3st_50"),
    ],
)
def test_an_invalid_trace_is_refused(store: Callable[[Any], str], held: Any, name: str) -> None:
    assert_refused(lambda: make_traces(1, trace="file", path=store(held)), "`availability.", name)


def test_a_missing_file_is_named() -> None:
    assert_refused(
        lambda: make_traces(1, trace="file", path="none.json"), "availability.path", "none.json"
    )


def test_traces_are_created_lazily_and_once(monkeypatch: pytest.MonkeyPatch) -> None:
    drawn: list[str] = []
    plain = availability.phone
    monkeypatch.setattr(
        availability, "phone", lambda node, *rest: (drawn.append(node), plain(node, *rest))[1]
    )
    found = make_traces(100_000, trace="phone_2st")
    assert len(found) == 100_000
    assert "t99999" in found
    assert list(found)[:2] == ["t00000", "t00001"]
    assert drawn == [], "to say who is there takes no trace"
    assert found["t00007"] is found.get("t00007")
    assert drawn == ["t00007"]
    assert found.get("t7") is None


def test_clients_that_share_a_recorded_client_share_its_trace(tmp_path: Path) -> None:
    file = tmp_path / "two.json"
    file.write_text('{"1": {"2st": [[400, 0], [500, 2]]}, "2": {"2st": [[0, 2], [600, 0]]}}')
    found = make_traces(5, trace="file", path=str(file), reuse=True)
    assert found["t0"] is found["t2"] is found["t4"]
    assert found["t1"] is found["t3"]
    assert found["t0"] != found["t1"]
