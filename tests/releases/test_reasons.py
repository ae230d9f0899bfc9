"""An ending is the same, however a release has worded it."""

import pytest

import flame
from flame.core.effects import Stop
from flame.migrations.added_settings import without_added_fields
from flame.migrations.end_reasons import comparable_reason
from flame.roles import stop_rules
from flame.roles.timing.actual_job_costs import Settlement
from tests.releases.commands import command


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("12 commits", "12 rounds"),
        (
            "the budget of 2.0 s of stamp time is used up",
            "the budget of 2.0 s of simulated time is used up",
        ),
        (
            "no cycle has closed for 2 releases\n  cycle 1 (round 1, bin 0) has 1 of 2 updates",
            "no round has closed for 2 releases\n  round 2 has 1 of 2 updates",
        ),
        (
            "aggregator: asking trainers failed twice: no memory",
            "server: asking clients failed twice: no memory",
        ),
        (
            "G is not finite after the cohort t0 (round 0, bin 0, iteration 0, version 0)",
            "G is not finite after the cohort t0 (round 1)",
        ),
    ],
)
def test_a_reworded_reason_is_the_same(old, new):
    assert comparable_reason(old) == comparable_reason(new)


@pytest.mark.slow
@pytest.mark.real
def test_a_run_with_the_former_words_replays_and_pairs_with_a_new_one(tmp_path, monkeypatch):
    condition = flame.Condition(baseline="fedavg", clients=2, stop={"rounds": 2})
    new = flame.run(condition, flame.World(kind="real", workers=1, wait=False), runs=tmp_path)
    with monkeypatch.context() as former:
        former.setattr(stop_rules, "budget_exhausted", lambda *_: ("COMPLETED", "2 commits"))
        old = flame.run(condition, flame.World(pool=0), runs=tmp_path)
    assert (old.reason, new.reason) == ("2 commits", "2 rounds")
    command("replay", old.path)
    command("diff", new.path, old.path)
    assert "EQUAL" in command("parity", new.path, old.path)


def test_other_limits_stay_apart():
    reasons = ["12 rounds", "13 rounds", "12 cycles", "12 accepts"]
    assert [*map(comparable_reason, reasons)] == reasons


@pytest.mark.parametrize(("recorded", "is_same"), [("2 commits", True), ("2 accepts", False)])
def test_a_replay_compares_what_a_reason_says(recorded, is_same):
    now = {"kind": "stop", "verdict": "COMPLETED", "reason": "2 rounds"}
    then = now | {"reason": recorded}
    assert (without_added_fields(Stop("COMPLETED", "2 rounds"), now, then) == then) == is_same


@pytest.mark.slow
@pytest.mark.warns("server_up_mbit")
def test_a_run_whose_doubt_names_a_setting_by_its_old_name_replays(tmp_path, monkeypatch):
    condition = flame.Condition(baseline="fedavg", clients=2, stop={"rounds": 2})
    monkeypatch.setattr(Settlement, "doubt", lambda _: "without `wan.server_up_mbit`")
    old = flame.run(condition, flame.World(pool=0), runs=tmp_path)
    monkeypatch.setattr(Settlement, "doubt", lambda _: "without `network.server_up_mbit`")
    command("replay", old.path)
