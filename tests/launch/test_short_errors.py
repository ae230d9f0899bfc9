"""A user's error is short and ends in their frame; one within flame keeps its frames."""

from bdb import BdbQuit
from traceback import extract_tb, format_exception

import numpy as np
import pytest
from torch import nn

import flame
from flame.errors import ConfigError
from flame.study.planned_runs import UnfinishedRuns

pytestmark = pytest.mark.slow
SMALL = {"clients": 2, "stop": {"rounds": 5}}


@pytest.fixture(autouse=True)
def in_a_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


class Net(nn.Linear):
    def forward(self, x):
        return super().forward(super().forward(x))


class Points(flame.Task):
    is_wrong: bool = False

    def model(self):
        return (Net if self.is_wrong else nn.Linear)(8, 3)

    def train(self, seed=0):
        x = np.random.default_rng(seed).normal(size=(60, 8))  # float64, which flame converts
        return x, x[:, :3].argmax(1)

    def test(self):
        return self.train(1)


class Fails(flame.Algorithm):
    how: str
    since: int = 0

    def fit(self, client):
        if client.version < self.since:
            for x, y in client.batches():
                client.step(2 * client.loss(client.model(x), y))
        elif self.how == "divides":
            _ = 1 / 0
        elif self.how == "guesses":
            _ = client.nothing
        elif self.how == "misuses":
            client.step(3)
        elif self.how == "assigns":
            self.since = 1
        else:
            print("STOPPED", flush=True)  # writing a file would end the trial
            raise BdbQuit


def failing_study(*algorithms, **task):
    with pytest.raises(ConfigError) as caught:
        flame.experiment(algorithms, task=Points(**task), world=flame.World(pool=0), **SMALL)
    return caught.value


def functions_in(error):
    return [frame.name for frame in extract_tb(error.__traceback__)]


def test_a_wrong_shape_shows_no_error_of_the_attempt_with_float64():
    error = failing_study("fedavg", is_wrong=True)
    assert functions_in(error) == ["failing_study", "forward"]
    assert type(error.__cause__) is RuntimeError
    assert "dtype" not in "".join(format_exception(error))


@pytest.mark.parametrize(("since", "kind"), [(0, ConfigError), (3, UnfinishedRuns)])
@pytest.mark.parametrize(
    ("how", "cause"),
    [
        ("divides", ZeroDivisionError),
        ("guesses", AttributeError),
        ("misuses", Exception),
        ("assigns", object),
    ],
)
def test_an_error_keeps_class_and_cause_and_ends_in_the_users_frame(since, kind, how, cause):
    error = failing_study(Fails(how=how, since=since))
    assert type(error) is kind
    assert isinstance(error.__cause__, cause)
    assert functions_in(error) == ["failing_study", "fit"]
    assert len("".join(format_exception(error)).splitlines()) < 35


def test_a_single_run_raises_early_and_returns_a_late_crash():
    early, late = (
        flame.Condition(task=Points(), method=Fails(how="divides", since=since), **SMALL)
        for since in (0, 3)
    )
    for start in (flame.run, flame.pair):
        with pytest.raises(ConfigError, match="ZeroDivisionError") as caught:
            start(early)
        assert functions_in(caught.value)[1:] == ["fit"]
    assert flame.run(late).verdict == "CRASH"


def test_an_error_within_flame_keeps_its_frames(monkeypatch):
    monkeypatch.setattr("flame.launch.lifecycle.write_launcher", None)
    error = failing_study("fedavg")
    assert functions_in(error)[-1] == "check_finished"
    assert functions_in(error.__cause__)[-3:] == ["make", "start", "make_directory"]


@pytest.mark.parametrize("since", [0, 3])
def test_quitting_the_debugger_ends_the_study(since, capfd):
    error = failing_study(*(Fails(how=how, since=since) for how in ("quits", "quits too")))
    assert type(error.__cause__) is BdbQuit
    assert capfd.readouterr().out.count("STOPPED") == 1
