"""A run says how many clients have trained, and whether one round is most of its time."""

import json

import pytest

import flame
from flame.analysis.participation import Basis, basis_of
from flame.launch.progress_ui import Ui
from flame.launch.results.export_command import export_curves
from flame.launch.run import RunJob
from flame.store.rundir import RunDir
from tests.portal.asking import compared

ALWAYS = {"active": [0], "inactive": [9000], "finish_time": 9000}
LEAVES = {"active": [0, 3000], "inactive": [4.5, 9000], "finish_time": 9000}


class Ending(Ui):
    def ended(self, verdict, reason):
        self.reason = reason


def run_with(folder, sessions, goal, **more):
    """Each job takes a second, and none waits for the network."""
    file = folder / "online.json"
    file.write_text(json.dumps(dict(enumerate(sessions, 1))))
    condition = flame.Condition(
        baseline="fedavg",
        method={"steps": 1},
        delays={"values": [1.0]},
        clients=len(sessions),
        buffer_size=goal,
        concurrency=goal,
        availability={"trace": "file", "path": str(file)},
        awareness="oracular",
        stop={"rounds": 8},
        **more,
    )
    run = RunJob(condition, runs=folder / "runs").make(ui := Ending())
    return run, ui.reason


def all_notes(run, folder):
    [*export_curves([run.path], folder / "curves")]
    notes = flame.open_runs(run).table().notes
    assert flame.open_runs(folder / "curves").table().notes == notes
    assert compared(run.path).table()["notes"] == notes
    return notes


@pytest.mark.slow
def test_a_wait_for_an_offline_client_is_named_with_its_remedy(tmp_path):
    run, summary = run_with(tmp_path, [ALWAYS, ALWAYS, ALWAYS, LEAVES], goal=4, dropouts="wait")
    said = (  # from 4 s to 3000 s, of 3003 s
        "round 5 took 2,996 s, 100 % of the time, waiting for the offline client t3"
        " (`dropouts: drop` doesn't wait)"
    )
    assert summary.endswith(f"; 4 of 4 clients trained; {said}")
    assert all_notes(run, tmp_path) == [f"fedavg, seed 1: {said}"]


@pytest.mark.slow
def test_a_wait_for_anybody_to_come_online_does_not_blame_dropouts(tmp_path):
    late = {"active": [500], "inactive": [9000], "finish_time": 9000}
    _, summary = run_with(tmp_path, [late] * 3, goal=2)
    assert summary.endswith("round 1 took 501 s, 99 % of the time")


@pytest.mark.slow
def test_few_clients_are_noted(tmp_path):
    never = {"active": [8000], "inactive": [9000], "finish_time": 9000}
    run, summary = run_with(tmp_path, [ALWAYS] * 2 + [never] * 10, goal=2)
    said = "all 16 updates came from 2 of 12 clients"
    assert summary.endswith("; 2 of 12 clients trained")
    assert all_notes(run, tmp_path) == [f"fedavg, seed 1: {said}"]


@pytest.mark.slow
@pytest.mark.parametrize("level", ["full", "summary"])
def test_a_usual_run_gets_no_note(tmp_path, level):
    condition = flame.Condition(
        baseline="fedavg", clients=40, buffer_size=2, concurrency=2, stop={"rounds": 2}
    )
    run = flame.run(condition, flame.World(level=level), runs=tmp_path)
    assert basis_of(RunDir(run.path)) == Basis(4, 40, 4, None)
    assert flame.open_runs(run).table().notes == []


def test_a_run_without_any_round_says_so(tmp_path):
    condition = flame.Condition(baseline="fedavg", delays={"values": [9]}, stop={"runtime_s": 1})
    RunJob(condition, runs=tmp_path).make(ui := Ending())
    assert ui.reason.endswith("no round has ended, so nothing was trained")
