"""An ending is the same, however a release has worded it."""

import pytest

import flame
from flame.migrations.reasons import comparable_reason
from flame.roles import stop_rules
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
            "G is not finite after the cohort t0 (round 0, bin 0, iteration 0, version 0)",
            "G is not finite after the cohort t0 (round 1)",
        ),
    ],
)
def test_a_reworded_reason_is_the_same(old, new):
    assert comparable_reason(old) == comparable_reason(new)


@pytest.mark.slow
@pytest.mark.real
def test_a_run_with_the_former_reason_replays_and_pairs_with_a_new_one(tmp_path, monkeypatch):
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
