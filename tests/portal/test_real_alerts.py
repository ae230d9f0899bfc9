"""Alerts of runs in which something fails, and of one in which nothing does."""

from collections.abc import Callable
from pathlib import Path

import pytest

import flame
from flame.launch.run import Run
from flame.portal.derived_records import ROOT
from flame.portal.node_records import History
from flame.store.rundir import RunDir
from tests.pairs.support import ASYNC, Harm, condition, kill_broker, kill_worker, run_for_real


def alerts(run: Run) -> list[tuple[str, str]]:
    """Return name and place of each alert; repetitions within ten seconds are one."""
    events = [each for each in History(RunDir(run.path)).load().since(ROOT) if "class" in each]
    return [
        (each["class"], each["path"])
        for each in events
        if each["severity"] != "info" and not each["again"]
    ]


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize(
    ("harm", "expected"),
    [
        (lambda _: None, []),
        (kill_worker, [("client_lost", ROOT)]),
        (kill_broker, [("broker_lost", ROOT)]),
    ],
    ids=["healthy", "killed worker", "killed broker"],
)
def test_a_failure_is_one_alert(
    tmp_path: Path, harm: Callable[[Path], None], expected: list[tuple[str, str]]
) -> None:
    what = condition(ASYNC, limits={"resend_s": 0.5, "heartbeat_s": 0.25})
    assert alerts(run_for_real(what, tmp_path, Harm(tmp_path, 3, harm))) == expected


@pytest.mark.real
def test_each_client_of_a_worker_that_stays_away_is_an_alert(tmp_path: Path) -> None:
    what = condition(ASYNC, limits={"respawns": 0}, buffer_size=2, concurrency=4)
    run = run_for_real(what, tmp_path, Harm(tmp_path, 3, kill_worker))
    found, history = alerts(run), History(RunDir(run.path)).load()
    assert {name for name, _ in found} == {"client_lost"}
    assert len(found) == 4, "a worker hosts half of the eight clients"
    for _, path in found:
        assert history.explain(path.rpartition("/")[2])[0] == "gone"


@pytest.mark.slow
def test_a_model_that_diverges_is_one_alert(tmp_path: Path) -> None:
    what = condition(ASYNC, server_opt={"type": "sgd", "lr": 10.0})
    assert alerts(flame.run(what, runs=tmp_path)) == [("drift", ROOT)]
