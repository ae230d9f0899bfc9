"""A script hears of a bad ending by the log, and a study says it once."""

import pytest

import flame
from flame.launch.progress_ui import Ui
from flame.launch.run import RunJob

TOY = {"task": "toy", "clients": 2, "delays": {"values": [1]}, "stop": {"rounds": 4}}
STARVING = TOY | {"method": {"steps": 1}, "deadline_s": 0.5, "limits": {"max_rejects": 2}}


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def endings(caplog):
    return [text for text in caplog.messages if "ended" in text and " rounds: " in text]


class Display(Ui):
    def ended(self, verdict, reason):
        self.verdict = verdict


@pytest.mark.slow
def test_a_run_that_starves_is_logged_also_when_it_is_kept(caplog):
    condition = flame.Condition(baseline="fedavg", **STARVING)
    run = flame.run(condition)
    assert flame.run(condition, resume=True).path == run.path
    line = f"the run `{run.path}` has ended as STARVED after 0 rounds: {run.reason.splitlines()[0]}"
    assert endings(caplog) == [line, line]


@pytest.mark.slow
def test_neither_a_good_run_nor_one_with_a_display_is(caplog):
    flame.run(flame.Condition(baseline="fedavg", **TOY))
    RunJob(flame.Condition(baseline="fedavg", **STARVING)).make(display := Display())
    assert (display.verdict, endings(caplog)) == ("STARVED", [])


@pytest.mark.slow
def test_a_study_says_it_once(caplog):
    flame.experiment(["fedavg"], seeds=[1, 2], **STARVING)
    (line,) = endings(caplog)
    assert line.startswith("2 of 2 runs have ended badly")
    assert "STARVED after 0 rounds" in line
