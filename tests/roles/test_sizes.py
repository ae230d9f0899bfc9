"""Simulated runs in which K and C change."""

from pathlib import Path
from typing import Any

import pytest

import flame
from flame.config import Condition
from flame.launch.run import Run
from flame.policies.sizes import SizesView, VarTracking
from flame.telemetry.records import AggRound
from tests.determinism.digests import writing_every_step
from tests.stage import Stage
from tests.stage import condition as stage_condition

pytestmark = pytest.mark.slow

TOY: dict[str, Any] = {
    "clients": 9,
    "buffer_size": 2,
    "concurrency": 4,
    "delays": {"values": [1, 1.5, 2, 3]},
    "select": "random",
    "server_opt": {"type": "sgd", "lr": 0.3},
    "stop": {"cycles": 40},
    "commit": [{"type": "variance", "threshold": 0.02}, {"type": "cap", "max": 9}],
}
TRACKING = {
    "type": "var_tracking",
    "target": 3,
    "step": 2,
    "window": 2,
    "goal_min": 1,
    "goal_max": 6,
}
LOOPS: dict[str, dict[str, Any]] = {
    "async": {"loop": "async"},
    "exact": {"loop": "sync", "staleness": "exact"},
    "same_bin": {"loop": "sync", "staleness": "same_bin"},
}


def run(runs: Path, **changes: Any) -> Run:
    with writing_every_step():
        return flame.run(Condition.model_validate(TOY | changes), runs=runs)  # type: ignore[attr-defined, no-any-return]


def journal(done: Run) -> bytes:
    """Return the journal without its header, which contains the run's name."""
    return (done.path / "journal" / "sim-1.jsonl").read_bytes().split(b"\n", 1)[1]


@pytest.mark.parametrize("loop", LOOPS)
def test_constant_sizes_give_the_same_journal_as_an_absent_key(loop: str, tmp_path: Path) -> None:
    """The same is true for a policy whose bounds allow no change."""
    fixed = {"sizes": {"type": "var_tracking", "goal_min": 2, "goal_max": 2}}
    runs = [{}, {"sizes": "static"}, {"sizes": {"type": "static"}}, fixed]
    journals = [
        journal(run(tmp_path / str(number), **LOOPS[loop], **off))
        for number, off in enumerate(runs)
    ]
    assert journals[0] == journals[1] == journals[2] == journals[3]
    assert journals[0] != journal(run(tmp_path / "on", **LOOPS[loop], sizes=TRACKING))


@pytest.mark.parametrize("loop", LOOPS)
def test_the_sizes_of_each_cycle_follow_from_the_earlier_cycles(loop: str, tmp_path: Path) -> None:
    """The policy is applied to the recorded pools, and must give the recorded sizes."""
    done = run(tmp_path, **LOOPS[loop], sizes=TRACKING)
    condition = Condition.model_validate(TOY | LOOPS[loop] | {"sizes": TRACKING})
    rounds, state, pooled, committed = done.frame("agg_round").sort("_seq"), None, 0, False
    for goal, concurrency, pool, reason in rounds.select(
        "goal", "concurrency", "pool", "reason"
    ).iter_rows():
        sizes, state = condition.sizes.sample(
            SizesView(condition.start, 9, pooled, committed), state
        )  # type: ignore[arg-type]
        assert sizes == (goal, concurrency)
        pooled, committed = pool, reason != "keep"
    assert rounds["goal"].n_unique() > 2
    assert done.verdict == "COMPLETED", done.reason


@pytest.mark.parametrize("loop", LOOPS)
def test_a_smaller_c_cancels_nothing_and_limits_new_dispatches(loop: str, tmp_path: Path) -> None:
    done = run(tmp_path, **LOOPS[loop], sizes=TRACKING)
    policies = dict(done.frame("selection").select("cycle", "concurrency").iter_rows())
    assert all(
        held <= policies[cycle]
        for cycle, held in done.frame("dispatch").select("cycle", "in_flight").iter_rows()
    )
    ended = set(done.frame("accepted")["id"])
    last = done.frame("agg_round")["stamp_ns"].max()
    due = dict(done.frame("dispatch").select("id", "due_ns").iter_rows())
    assert {number for number, at in due.items() if at < last} <= ended


def test_surplus_assignments_after_a_smaller_c_do_not_starve_the_run() -> None:
    """K and C fall from 20 and 40 to 1 and 2.

    20 late answers follow, and the limit on rejects, 10 C, is 20.
    """
    falling = {"type": "var_tracking", "target": 20, "step": 19, "goal_min": 1, "goal_max": 20}
    stage = Stage(
        stage_condition(
            clients=40,
            buffer_size=20,
            concurrency=40,
            delays={"values": [1.0]},
            staleness="exact",
            sizes=falling,
        )
    )
    stage.start()
    steps = [stage.answer(number) for number in range(1, 41)]
    assert [(each.goal, each.concurrency) for step in steps for each in step.records(AggRound)] == [
        (20, 40)
    ]
    assert (stage.machine.cycle.concurrency, stage.machine.rejects) == (2, 20)
    assert [step.stop for step in steps] == [None] * 40
    assert stage.answer(41).records(AggRound)[0].goal == 1


@pytest.mark.parametrize("notice_s", [0, 500])
def test_the_rule_sees_what_the_records_say(notice_s, tmp_path, monkeypatch):
    views, sample = [], VarTracking.sample
    monkeypatch.setattr(
        VarTracking,
        "sample",
        lambda rule, view, state: views.append(view) or sample(rule, view, state),
    )
    away = {"trace": "syn_20", "time_scale": 1000, "notice_s": notice_s}
    done = run(tmp_path, loop="async", sizes=TRACKING, availability=away, awareness="notified")
    closes = done.frame("agg_round").sort("cycle").to_dicts()
    first, *later = views[-len(closes) - 1 :]
    assert (first.staleness, first.variance) == (None, None)
    assert [view.variance for view in later] == [close["variance"] for close in closes]
    ages = done.frame("accepted").select("cycle", "staleness").group_by("cycle").mean()
    assert [view.staleness for view in later] == pytest.approx([*ages.sort("cycle")["staleness"]])
    assert max(view.staleness for view in later) > 0
    assert [view.working for view in [first, *later]] == [0] + [row["in_flight"] for row in closes]
    assert {view.threshold for view in [first, *later]} == {closes[0]["threshold"]} != {None}
    had = [0 if close["committed"] else close["iteration"] + 1 for close in closes]
    assert [view.iteration for view in later] == had
    assert min(had) == 0 < max(had)

    selections = done.frame("selection").sort("_seq").unique("cycle", keep="first")
    at_close = {
        cycle: eligible
        for cycle, stamp, eligible in selections.select("cycle", "stamp_ns", "eligible").rows()
        if cycle and stamp == closes[cycle - 1]["stamp_ns"]
    }
    assert len({*at_close.values()}) > 2
    assert {cycle: later[cycle - 1].eligible for cycle in at_close} == at_close
