"""Every way to start a run says the same, once."""

import json
import logging
import re
import warnings
from io import StringIO
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from rich.console import Console
from typer.testing import CliRunner

import flame
from flame.cli import app, consoles
from flame.config.baselines import AlgorithmWarning
from flame.errors import ComparisonWarning
from flame.launch.progress_ui import Ui, shown_by, warn_of_run
from flame.study.ray_task import _Courier
from flame.system.warning import Notice, detail, heard_by, inform, tell, warn_user
from flame.tasks.task import NoEffectWarning, TaskWarning

SELECTOR = """
import random
import flame

class Drawing(flame.Policy):
    def choose(self, view, want, state):
        random.random()
        return sorted(view.free)[:want], state

    def scores(self, state): ...
"""
SHARED = {"task": "toy", "clients": 12, "clients_per_round": 4, "stop": {"rounds": 2}}
PRIVATE = {"select": "poisson", "aggregate": "dp"}
BASELINES = {
    "fedavg": PRIVATE,
    "fedavgm": {"over_select": 1.5, "delays": {"values": [1, 2, 9]}},
    "fedadam": {"availability": {"trace": "phone_3st_50"}, "awareness": "none"},
    "fedyogi": {"select": {"type": "noticed:Drawing"}},
    "fedadagrad": {
        "server_opt": {"type": "sgd", "lr": 1},
        "availability": {"offline_work": "pause"},
    },
    "fedprox": {"stop": {"runtime_s": 1e-6}},
}
FINDINGS = [
    r"epsilon \S+ at delta",
    "jobs dropped, wasting",
    "can only evaluate count as offline",
    "which other threads share",
    "so this isn't the baseline",
    "since only a trace interrupts",
    "nothing was trained",
    "waiting for the offline client",
]


@pytest.fixture(autouse=True)
def in_a_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)


def by_run():
    for name, own in BASELINES.items():
        flame.run(flame.Condition(baseline=name, seed=1, **SHARED | own))


def by_experiment():
    algorithms = [{"baseline": name, **own} for name, own in BASELINES.items()]
    flame.experiment(algorithms, seeds=[1], **SHARED)


def by_command():
    run_set = SHARED | {"baselines": [*BASELINES], "override": BASELINES, "seeds": [1]}
    Path("experiments.yaml").write_text(json.dumps({"run_sets": {"all": run_set}}))
    CliRunner().invoke(app, ["run", "all", "--yes", "--force", "--pool=0"], catch_exceptions=False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("start", "is_terminal"),
    [(by_run, False), (by_experiment, False), (by_command, False), (by_command, True)],
    ids=["run", "experiment", "pipe", "terminal"],
)
def test_each_way_has_each_finding_once(start, is_terminal, monkeypatch, caplog, request):
    Path("noticed.py").write_text(SELECTOR)
    console = Console(file=StringIO(), force_terminal=is_terminal, width=100, markup=False)
    monkeypatch.setattr(consoles, "_console", lambda stderr: console)
    for cached in (consoles.err, consoles.out):
        cached.cache_clear()
        request.addfinalizer(cached.cache_clear)
    with warnings.catch_warnings(record=True, action="always", category=UserWarning) as caught:
        start()
    in_python = " ".join([*caplog.messages, *(str(each.message) for each in caught)])
    on_screen = " ".join(re.sub(r"\x1b\[[\d;]*m", "", console.file.getvalue()).split())
    said, elsewhere = (on_screen, in_python) if start is by_command else (in_python, on_screen)
    assert [text for text in FINDINGS if len(re.findall(text, said)) != 1] == [], said
    assert [text for text in FINDINGS if re.search(text, elsewhere)] == []
    if start is not by_command:
        expected = {AlgorithmWarning, TaskWarning, *[ComparisonWarning] * (start is by_experiment)}
        assert {each.category for each in caught if each.filename == __file__} == expected


@pytest.mark.slow
def test_runs_report_their_own_epsilons(caplog):
    rules = [{"type": "dp", "noise_multiplier": noise} for noise in (1, 2)]
    algorithms = [{"baseline": "fedavg", **PRIVATE, "aggregate": rule} for rule in rules]
    flame.experiment(algorithms, seeds=[1], world=flame.World(pool=0), **SHARED)
    assert len({*re.findall(FINDINGS[0], caplog.text)}) == 2


class WarnsLate(flame.Algorithm):
    def fit(self, client):
        if client.version > 2:
            warn_user("it is late", NoEffectWarning)
        return super().fit(client)


@pytest.mark.slow
@pytest.mark.parametrize("world", [{"pool": 2}, {"kind": "real", "wait": False}], ids=str)
def test_a_warning_of_other_processes_comes_once_with_its_class(world):
    from flame.examples.algorithms.handwriting import Digits

    condition = flame.Condition(task=Digits(), method=WarnsLate(), clients=2, stop={"rounds": 5})
    notices = []
    with heard_by(notices.append):
        flame.run(condition, flame.World(**world))
    assert notices.count(Notice("it is late", NoEffectWarning)) == 1


def test_a_run_on_ray_names_its_files_as_the_launcher_has_them(tmp_path):
    mailbox, home = Mock(), Path("runs")
    with shown_by(_Courier(mailbox, 0, tmp_path, home, 30)):
        inform(f"see `{tmp_path / 'sim.log'}`")
    _, report = mailbox.put.remote.call_args.args
    assert report.arguments == (Notice(f"see `{home / 'sim.log'}`"),)


def say_all():
    for _ in range(2):
        warn_user("odd", TaskWarning)
    inform("restarted")
    detail("half done")
    tell(Notice("KEY=1", topic="key"))
    tell(Notice("epsilon 3", topic="ending"))


def test_a_display_without_noted_leaves_notices_to_python_which_logs_no_key(caplog, capsys):
    caplog.set_level(logging.DEBUG)
    with pytest.warns(TaskWarning, match="^odd$"), shown_by(type("Timer", (Ui,), {})()):
        say_all()
    assert caplog.messages == ["restarted", "half done", "epsilon 3"]
    assert capsys.readouterr() == ("", "KEY=1\n")


@pytest.mark.parametrize("kind", [Ui, SimpleNamespace])
def test_a_users_display_gets_texts_and_hides_only_warnings_of_the_run(kind, caplog, recwarn):
    ui, texts = kind(), []
    ui.noted = texts.append
    with shown_by(ui):
        say_all()
        warn_of_run("edited")
    assert texts == ["warning: odd", "restarted", "half done", "KEY=1", "warning: edited"]
    assert (caplog.messages, [str(each.message) for each in recwarn]) == ([], ["odd"])
