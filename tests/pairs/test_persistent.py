"""A worker that stays, as a process with a folder of its own, through several real runs."""

import json
import shutil
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

import flame
from flame.cli.entry import app
from flame.config.condition import Limits
from flame.config.free_runs import freed
from flame.errors import ConfigError
from flame.launch.pair import compare
from flame.launch.progress_ui import Ui
from flame.launch.resumption.resume_command import resume_run
from flame.real.brokers.broker import open_broker
from flame.real.processes.worker_registry import WorkerList
from tests.waiting import COMMAND_S, EVENT_S

from .hosts import command
from .support import ASYNC, SCAFFOLD, Harm, condition, cycles, run_for_real, simulate

pytestmark = pytest.mark.real

POLICIES = Path(__file__).parents[2] / "examples" / "outside" / "taking_turns.py"
RATE = "of_the_testbed:HalfLife"


@pytest.fixture
def lab(tmp_path, monkeypatch):
    """A broker for which the worker `far` was added. Only the launcher has the user's module."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr(sys, "path", [*sys.path])
    here, there, processes = tmp_path / "here", tmp_path / "there", []
    here.mkdir()
    there.mkdir()
    monkeypatch.chdir(here)
    shutil.copy(POLICIES, "of_the_testbed.py")
    running = open_broker("embedded", tmp_path / "broker", Limits())
    running.start(EVENT_S)
    broker = f"127.0.0.1:{running.port}"
    key = WorkerList(broker).add("far")

    def start(*flags):
        processes.append(command("worker", "--join", broker, *flags, folder=there, key=key))
        return processes[-1]

    world = {"broker": broker, "workers": 0, "remote": 1}
    yield SimpleNamespace(broker=broker, there=there, start=start, world=world, runs=here / "runs")
    for process in processes:
        process.kill()
        process.communicate()
    running.stop()
    sys.modules.pop("of_the_testbed", None)


@pytest.mark.slow
def test_a_worker_serves_run_after_run_until_it_is_shut_out(lab):
    first = lab.start("--allow", "of_the_testbed")
    assert first.stderr.readline()  # it has started, which may take long on a busy machine
    what = condition(ASYNC, rate=RATE, stop={"cycles": 8})
    ui = Harm(lab.runs, 1, print)
    refused = run_for_real(what, lab.runs, ui, **lab.world)
    assert ui.notes == ["calling far (w0)"]
    assert refused.verdict == "CRASH"
    assert "`far` (w0) can't join" in refused.reason
    assert "the worker lacks `of_the_testbed.py`" in refused.reason

    shutil.copy(POLICIES, lab.there / "of_the_testbed.py")
    again = []

    def restart(path):
        first.kill()
        again.append(lab.start("--allow", RATE))

    real = run_for_real(what, lab.runs, Harm(lab.runs, 3, restart), **lab.world)
    assert real.verdict == "COMPLETED", real.reason
    assert cycles(real) == cycles(simulate(what, lab.runs))
    assert sorted(file.stem for file in real.path.glob("journal/w0-*")) == ["w0-0", "w0-1"]
    assert json.loads((real.path / "workers.json").read_text()) == {"w0": "far"}

    def workers(*words):
        return CliRunner().invoke(app, ["workers", *words, "--broker", lab.broker])

    def remove(path):
        assert f"works for {path.name}" in " ".join(workers().output.split())
        assert workers("remove", "far").exit_code == 0

    what = condition(ASYNC, buffer_size=2, concurrency=4, stop={"cycles": 30})
    real = run_for_real(what, lab.runs, Harm(lab.runs, 2, remove), **lab.world | {"workers": 1})
    assert real.verdict == "COMPLETED", real.reason
    assert set(real.frame("intrusion")["what"].str.contains("was shut out")) == {True}
    assert again[0].wait(COMMAND_S) == 2
    assert "the key of `far` was withdrawn" in again[0].stderr.read()


@pytest.mark.slow
def test_a_worker_that_returns_after_the_end_sends_its_records(lab):
    class Late(Harm):
        def closed(self, now_ns, wall_s, at, in_flight):
            super().closed(now_ns, wall_s, at, in_flight)
            if at.cycle == 60:
                lab.start()

    worker = lab.start()
    what = freed(
        condition(ASYNC, buffer_size=1, concurrency=8, stop={"cycles": 60}, refill="at_arrival")
    )
    ui = Late(lab.runs, 10, lambda path: worker.kill())
    real = run_for_real(what, lab.runs, ui, **lab.world | {"workers": 1})
    assert [note for note in ui.notes if "didn't send" in note] == []
    assert [file.stem for file in real.path.glob("journal/w1-*")] == ["w1-0"]
    assert compare(real.path, flame.twin(real.path).path).verdict == "EQUAL"


@pytest.mark.slow
def test_a_trusting_worker_takes_the_code_and_keeps_its_memory_for_a_longer_run(lab):
    lab.start("--trust-code")
    short, long = (condition(SCAFFOLD, rate=RATE, stop={"cycles": n}) for n in (5, 9))
    real = run_for_real(short, lab.runs, **lab.world)
    assert real.verdict == "COMPLETED", real.reason
    longer = resume_run(real.path, lambda condition: Ui(), print, ["stop.cycles=9"])
    assert longer.verdict == "COMPLETED", longer.reason
    assert cycles(longer) == cycles(simulate(long, lab.runs))
    assert not [*lab.there.rglob("*.py")]


@pytest.mark.slow
def test_values_that_a_worker_would_lack_are_refused_unless_ignored(lab, monkeypatch):
    with Path("of_the_testbed.py").open("a") as module:
        module.write("NOISE, WIDTH = 0, 1\n")
    lab.start("--trust-code")
    what = condition(ASYNC, rate=RATE, stop={"cycles": 2})
    sys.modules["of_the_testbed"].NOISE = 0.8
    with pytest.raises(ConfigError, match=r"wouldn't get `of_the_testbed\.NOISE` as your script"):
        run_for_real(what, lab.runs, **lab.world)
    assert not lab.runs.exists()
    monkeypatch.setattr(sys.modules["__main__"], "FLAME_IGNORES", ["NOISE"], raising=False)
    assert run_for_real(what, lab.runs, **lab.world).verdict == "COMPLETED"
