"""Modelled network delays: latency plus bytes over bandwidth, in whole nanoseconds."""

import json
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError

import flame
from flame.config.condition import Wan
from flame.errors import ConfigError
from flame.store.rundir import RunDir

SIZES = st.integers(0, 10**10)


def test_a_leg_is_latency_and_bytes_over_the_rate() -> None:
    """1.8 MB at 20 Mbit/s down and 5 Mbit/s up take 0.72 s and 2.88 s, plus 50 ms each."""
    wan = Wan(seconds=0.05, down_mbit=20, up_mbit=5)
    assert (wan.down(1_800_000), wan.up(1_800_000)) == (770_000_000, 2_930_000_000)
    assert wan.down(0) == wan.up(0) == 50_000_000


@pytest.mark.slow
@given(SIZES)
def test_without_a_network_model_messages_take_no_time(size: int) -> None:
    assert Wan().down(size) == Wan().up(size) == 0


@pytest.mark.slow
@given(SIZES, SIZES, st.floats(1e-3, 1e5))
def test_more_bytes_never_take_less_time(one: int, other: int, rate: float) -> None:
    wan = Wan(seconds=0.001, down_mbit=rate)
    small, large = sorted((one, other))
    assert 1_000_000 <= wan.down(small) <= wan.down(large)
    assert wan.up(large) == 1_000_000, "no rate, no time"


@pytest.mark.parametrize(
    "wrong",
    [{"seconds": -1}, {"down_mbit": 0}, {"up_mbit": [1, -5]}, {"up_mbit": []}, {"mbit": 5}],
)
def test_invalid_numbers_are_refused(wrong: dict[str, float]) -> None:
    with pytest.raises(ValidationError):
        Wan.model_validate(wrong)


KINDS_OF_LINK = {
    "constant": {"network": {"up_mbit": 1}},
    "list of rates": {"network": {"up_mbit": [1, 2]}},
    "rates of devices": {
        "network": {"of_devices": True},
        "delays": {"registry": "phones.json", "per_pass": {}},
    },
    "trace": {"network": {"up_trace": "link.csv"}},
    "server's link": {"network": {"server_up_mbit": 1}},
    "system model's rate": {"network": {}, "system_model": f"{__name__}:OneMbit"},
}
CHOOSE_THE_KIND = {"of_devices", "trace_offset_s"}.union(
    *(
        (f"{way}_mbit", f"{way}_trace", f"{way}_format", f"server_{way}_mbit")
        for way in ("down", "up")
    )
)
SLOWER = {"seconds": 0.5}
"""For each other field, a value that makes an upload take another time."""


class OneMbit(flame.SystemModel):
    def apply(self, jobs):
        for job in jobs:
            job.up_mbit = 1


def end_of_first_round(settings, **network):
    condition = flame.Condition(
        **settings | {"network": settings["network"] | network},
        baseline="fedavg",
        task="surrogate",
        clients=2,
        stop={"rounds": 1},
    )
    run = flame.run(condition, flame.World(pool=0), runs="runs")
    return RunDir(run.path).telemetry.frame("agg_round")["stamp_ns"][0]


@pytest.mark.parametrize("kind", KINDS_OF_LINK)
@pytest.mark.parametrize("field", sorted(Wan.model_fields.keys() - CHOOSE_THE_KIND))
def test_a_field_acts_on_each_kind_of_link_or_is_refused(field, kind, tmp_path, monkeypatch):
    assert field in SLOWER, f"give `{field}` a value in `SLOWER`"
    monkeypatch.chdir(tmp_path)
    Path("link.csv").write_text("seconds,mbit\n0,1\n1,2\n")
    phones = {name: {"computation": 10, "communication": 1000} for name in "12"}
    Path("phones.json").write_text(json.dumps(phones))
    usual = end_of_first_round(KINDS_OF_LINK[kind])
    with suppress(ConfigError):
        changed = end_of_first_round(KINDS_OF_LINK[kind], **{field: SLOWER[field]})
        assert changed != usual, (
            f"`network.{field}` is ignored; see flame/roles/timing/job_times.py"
        )
