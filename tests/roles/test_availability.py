"""Clients that go away and come back: withheld updates, abandoned slots, and selection."""

from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

import flame
from flame.config import Condition
from flame.fleet.availability import traces
from flame.launch.run import Run
from tests.roles.recorded_traces import GONE, HERE, recorded
from tests.stage import Stage, condition

AWAY: dict[str, Any] = {
    "clients": 10,
    "buffer_size": 3,
    "concurrency": 3,
    "delays": {"values": [0.15, 0.2, 0.25, 0.25, 0.3, 0.3, 0.4, 0.5, 0.5, 0.6]},
    "availability": {"trace": "phone_2st", "time_scale": 6000, "abandon_s": 9000},
    "stop": {"cycles": 20},
}
SYNC: dict[str, Any] = {
    "loop": "sync", "select": "random", "staleness": "same_bin",
    "commit": [{"type": "variance", "threshold": 0.3}, {"type": "cap", "max": 60}],
}  # fmt: skip
ASYNC: dict[str, Any] = {
    "loop": "async",
    "select": "async_oort",
    "concurrency": 6,
    "commit": ["agg_goal"],
}


def run(runs: Any, **changes: Any) -> Run:
    return flame.run(Condition.model_validate(AWAY | changes), runs=runs)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("awareness", ["none", "oracular", "notified"])
def test_a_synchronous_cycle_dispatches_as_many_as_it_still_needs(
    awareness: str, seed: int, tmp_path: Any
) -> None:
    """A withheld update may close a cycle while others work.

    Their slots must be free in the next one.
    """
    done = run(tmp_path, **SYNC, awareness=awareness, seed=seed)
    assert (done.verdict, done.cycles) == ("COMPLETED", 20), done.reason


@pytest.mark.slow
@pytest.mark.parametrize("shape", [SYNC, ASYNC], ids=["sync", "async"])
def test_a_withheld_update_counts_when_its_client_is_back(
    shape: dict[str, Any], tmp_path: Any
) -> None:
    done = run(tmp_path, **shape)
    withheld = {row["id"]: row for row in done.frame("withheld").iter_rows(named=True)}
    released = {row["id"]: row for row in done.frame("accepted").iter_rows(named=True)}
    assert withheld.keys() & released.keys()
    for number in withheld.keys() & released.keys():
        assert (
            withheld[number]["done_ns"]
            < withheld[number]["due_ns"]
            == released[number]["interval_ns"][1]
        )


@pytest.mark.slow
@pytest.mark.parametrize("shape", [SYNC, ASYNC], ids=["sync", "async"])
def test_a_slot_is_abandoned_after_the_exact_timeout_and_its_client_stays_busy(
    shape: dict[str, Any], tmp_path: Any
) -> None:
    done = run(tmp_path, **shape)
    abandoned = done.frame("abandoned")
    assert len(abandoned) > 0
    assert abandoned["age_ns"].unique().to_list() == [1_500_000_000]
    ends = {
        row["id"]: row["interval_ns"][1] for row in done.frame("accepted").iter_rows(named=True)
    }
    dispatched = list(done.frame("dispatch").iter_rows(named=True))
    for row in abandoned.iter_rows(named=True):
        later = [
            each
            for each in dispatched
            if each["trainer"] == row["trainer"] and each["id"] > row["id"]
        ]
        assert all(each["stamp_ns"] >= ends.get(row["id"], 1 << 62) for each in later)


@pytest.mark.slow
def test_clients_believed_away_are_not_selected(tmp_path: Any) -> None:
    done = run(tmp_path, **SYNC, awareness="oracular")
    given = traces(Condition.model_validate(AWAY | SYNC))
    dispatched = done.frame("dispatch").iter_rows(named=True)
    assert all(given[row["trainer"]].available(row["stamp_ns"]) for row in dispatched)


def test_availability_is_judged_at_the_stamp_and_not_at_the_wall_clock(tmp_path: Path) -> None:
    """t0 leaves at 1.5 s. A slow real run must still select it at 1 s, like the simulation."""
    away = recorded(tmp_path, [[0, 2], [1.5, 0], [1000, 2]], HERE, HERE)
    stage = Stage(condition(buffer_size=1, concurrency=2, awareness="notified", availability=away))
    stage.start()
    assert set(stage.answer(1, at=100).assigns) == {"t0"}


def test_a_client_that_can_never_answer_gets_no_work(tmp_path: Path) -> None:
    """Otherwise the run would wait for its update for ever."""
    away = recorded(tmp_path, HERE, HERE, GONE)
    stage = Stage(condition(buffer_size=3, availability=away, awareness="none"))
    assert set(stage.start().assigns) == {"t0", "t1"}
    stage.answer(1)
    stop = stage.answer(2).stop
    assert stop is not None
    assert stop.verdict == "STARVED"
    assert "t2: is away for good" in stop.reason


@pytest.mark.slow
def test_a_blacklist_of_all_clients_ends_the_run(tmp_path: Path) -> None:
    barred = {"type": "oort", "blacklist": 0, "blacklist_share": 1}
    done = run(tmp_path, **ASYNC | {"select": barred, "availability": {}})
    assert done.verdict == "STARVED"
    assert "t0: is free, but was not selected" in (done.reason or "")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("awareness", "notice_s", "dispatched"),
    [
        ("notified", 0, [0, 1, 10, 11]),
        ("oracular", 0.4, [0, 1, 10, 11]),
        ("notified", 0.4, [0, 1, 10.4, 11.4]),
        ("notified", 30, [0, 1, 10, 11]),
    ],
)
def test_a_return_is_known_when_its_notice_has_come(awareness, notice_s, dispatched, tmp_path):
    """t0 works for 1 s at a time, and is away from 1.5 s to 10 s."""
    away = recorded(tmp_path, [[0, 2], [3, 0], [20, 2], [1000, 2]], GONE)
    away |= {"notice_s": 2 * notice_s, "time_scale": 2}
    alone = {"clients": 2, "buffer_size": 1, "concurrency": 1, "delays": {"values": [1]}}
    is_unused = awareness == "oracular"
    with pytest.warns(match="`availability.notice_s` has no") if is_unused else nullcontext():
        done = run(tmp_path, **alone, commit=["agg_goal"], awareness=awareness, availability=away)
    assert (done.frame("dispatch")["stamp_ns"][:4] / 1e9).to_list() == pytest.approx(dispatched)


@pytest.mark.slow
@pytest.mark.real
def test_late_notices_send_work_to_absent_clients_in_both_worlds(parity_ladder):
    late = {"awareness": "notified", "availability": AWAY["availability"] | {"notice_s": 3000}}
    what = Condition.model_validate(AWAY | ASYNC | late)
    report = parity_ladder(what, real={"wait": False, "workers": 1})
    assert report.of("known_availability").verdict == "PASS"
    sent = report.pair.sim.frame("dispatch").select("trainer", "stamp_ns").rows()
    given = traces(what)
    assert not all(given[node].available(stamp) for node, stamp in sent)
    assert all(given[node].available(max(0, stamp - 500_000_000)) for node, stamp in sent)
