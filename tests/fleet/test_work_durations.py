"""Modelled delays from each source, and their statistics compared with the reference."""

import json
import math
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from statistics import mean, median
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flame.config import Condition
from flame.config.fleet.random_durations import Mixture, MixtureComponent, uniform
from flame.config.layers import merge
from flame.core.time import in_seconds, seconds
from flame.fleet.work_durations import profiles
from tests.recorded import shared
from tests.refusals import assert_refused

REFERENCE = (53, 68, 65, 114)
"""Of 300 clients: fast (4 s at most), medium (8), slow (12), very slow."""


def delays_of(clients: int = 3, seed: int = 1, **delays: Any) -> list[float]:
    """Return the delays of a condition in seconds, in the order of the clients."""
    plain = {
        "stop": {"cycles": 1},
        "clients": clients,
        "buffer_size": 1,
        "concurrency": 1,
        "seed": seed,
        "delays": delays,
    }
    condition = Condition.model_validate(plain)
    return [
        in_seconds(profile.delay_ns)
        for profile in profiles(condition, dict.fromkeys(condition.nodes, 8)).values()
    ]


def classes(delays: list[float]) -> list[int]:
    """Return how many delays are in each class. The reference has whole seconds."""
    bounds = (0, 4, 8, 12, math.inf)
    return [sum(low < round(delay) <= high for delay in delays) for low, high in pairwise(bounds)]


@pytest.fixture
def store(tmp_path: Path) -> Callable[[Any], str]:
    """Return a function that writes a JSON file and returns its path."""

    def write(value: Any) -> str:
        (tmp_path / "devices.json").write_text(json.dumps(value))
        return str(tmp_path / "devices.json")

    return write


# ---- values and laws


@pytest.mark.slow
@given(
    st.lists(st.floats(0.01, 1000), min_size=1, max_size=5), st.integers(1, 12), st.floats(0.1, 10)
)
def test_listed_values_are_used_in_turn(values: list[float], clients: int, factor: float) -> None:
    wanted = [seconds(values[number % len(values)] / factor) for number in range(clients)]
    assert [seconds(delay) for delay in delays_of(clients, values=values, factor=factor)] == wanted


def test_the_lognormal_has_the_statistics_of_the_reference() -> None:
    delays = delays_of(3000, lognormal={})
    assert mean(delays) == pytest.approx(12.1, abs=0.4)
    assert median(delays) == pytest.approx(10, abs=1)
    assert (min(delays), max(delays)) == (2, 56)
    assert classes(delays) == pytest.approx([10 * count for count in REFERENCE], rel=0.4)


def test_the_recorded_delays_have_the_statistics_of_the_reference() -> None:
    delays = delays_of(300, registry=str(shared("devices/device_traces_300x6d.json")))
    assert (round(mean(delays), 1), median(delays), min(delays), max(delays)) == (12.1, 10, 2, 56)
    assert tuple(classes(delays)) == REFERENCE


def test_devices_belong_to_the_condition_and_not_to_the_seed() -> None:
    assert delays_of(20, seed=1, lognormal={}) == delays_of(20, seed=2, lognormal={})
    assert len(set(delays_of(20, lognormal={}))) == 20


@pytest.mark.slow
def test_a_mixture_has_its_mean_and_a_length_biased_draw_is_longer() -> None:
    law = Mixture((MixtureComponent(0.3, 5.0, 0.5), MixtureComponent(0.7, 50.0, 0.8)))
    values = [law.at(uniform("test", number)) for number in range(20_000)]
    assert mean(values) == pytest.approx(law.mean, rel=0.03)
    assert law.covering().mean == pytest.approx(
        mean(value**2 for value in values) / mean(values), rel=0.05
    )
    assert sum(piece.share for piece in law.covering().pieces) == pytest.approx(1)


# ---- registries


@pytest.mark.parametrize(
    "held",
    [
        {"t2": 3, "t0": 1, "t1": 2},
        {"10": 3, "2": 2, "1": 1},
        [1, 2, 3],
        {"clients": {"1": {"delay": 1}, "3": {"delay": 3.0}, "2": {"delay": 2}}},
        {"t0": 1, "t1": 2, "t2": 3, "t3": 4},
    ],
)
def test_a_registry_is_assigned_by_name_or_in_order(store: Callable[[Any], str], held: Any) -> None:
    assert delays_of(registry=store(held)) == [1, 2, 3]
    assert delays_of(registry=store(held), factor=2) == [0.5, 1, 1.5]


@pytest.mark.parametrize("name", ["t{}", "t{:02}", "T{:03}"])
def test_a_registry_may_name_more_than_ten_clients(store: Callable[[Any], str], name: str) -> None:
    path = store({name.format(number): number + 1 for number in [*range(11, -1, -1), 13]})
    assert delays_of(12, registry=path) == [*range(1, 13)]
    assert_refused(lambda: delays_of(13, registry=path), "but not `t12`", "t00 to t12")


def test_a_short_registry_is_reused_only_if_the_condition_allows_it(
    store: Callable[[Any], str],
) -> None:
    path = store([1, 2])
    assert_refused(
        lambda: delays_of(registry=path), "delays.registry", "clients: 2", "delays.reuse: true"
    )
    assert delays_of(registry=path, reuse=True) == [1, 2, 1]


@pytest.mark.parametrize(
    ("held", "name"),
    [
        ([1, 0, 2], "`0`"),
        ([1, "x", 2], '`"x"`'),
        ([1, True, 2], "`true`"),
        ([1, None, 2], "`null`"),
        ({"clients": {str(number): {"2st": []} for number in range(3)}}, "has no `delay`"),
        ({}, "clients"),
        (3, "clients"),
    ],
)
def test_an_invalid_delay_is_refused(store: Callable[[Any], str], held: Any, name: str) -> None:
    assert_refused(lambda: delays_of(registry=store(held)), "delays.registry", name)


def test_a_missing_or_invalid_file_is_named(tmp_path: Path) -> None:
    (tmp_path / "a.json").write_text("{")
    for path in ("none.json", str(tmp_path / "a.json"), str(tmp_path)):
        assert_refused(lambda path=path: delays_of(registry=path), "delays.registry", path)


# ---- scores


def test_a_phone_of_twice_the_score_takes_half_the_time(store: Callable[[Any], str]) -> None:
    path = store(
        [
            {"CPU_F_AI_Score": "100"},
            {"CPU_F_AI_Score": "200"},
            {"CPU_F_AI_Score": 400},
            {"CPU_F_AI_Score": ""},
            {},
        ]
    )
    delays = delays_of(60, ai_benchmark={"path": path, "reference_s": 6})
    assert set(delays) == {12, 6, 3}
    assert delays_of(60, ai_benchmark={"path": path, "reference_s": 6}) == delays


def test_the_phones_of_ai_benchmark() -> None:
    delays = delays_of(
        2000, ai_benchmark={"path": str(shared("devices/ai_benchmark_devices.json"))}
    )
    assert median(delays) == pytest.approx(10, rel=0.1)
    assert [min(delays), max(delays)] == pytest.approx([10 * 1548 / 4310, 10 * 1548 / 105])


def test_wrong_scores_are_refused(store: Callable[[Any], str]) -> None:
    rows = store([{"CPU_F_AI_Score": "fast"}])
    assert_refused(
        lambda: delays_of(ai_benchmark={"path": rows}), "delays.ai_benchmark.path", '"fast"'
    )
    assert_refused(
        lambda: delays_of(ai_benchmark={"path": rows, "score": "CPU_AI_Score"}),
        "`CPU_AI_Score`",
        "`CPU_F_AI_Score`",
    )
    assert_refused(lambda: delays_of(ai_benchmark={"path": store({})}), "delays.ai_benchmark.path")


# ---- one source


def test_the_source_of_the_highest_layer_is_used() -> None:
    below = {"delays": {"values": [1], "factor": 2}}
    assert merge(below, {"delays": {"registry": "a"}}) == {"delays": {"registry": "a", "factor": 2}}
    assert merge(below, {"delays": {"ai_benchmark": None}}) == {
        "delays": {"values": [1], "ai_benchmark": None, "factor": 2}
    }


def test_two_sources_are_refused() -> None:
    for sources in ({"values": [1], "registry": "a"}, {}):
        with pytest.raises(ValueError, match=r"`lognormal`.*`ai_benchmark`"):
            delays_of(**sources)
