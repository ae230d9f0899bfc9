"""One preparation: the task is opened once, the trial is made once, and the run uses its work."""

import gc
import weakref
from itertools import count
from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.launch.preflight.preparation import prepare, sharing_trials
from flame.study.local_processes import Processes
from flame.study.study import _elsewhere
from tests.methods.algorithm.small import Small, X, Y, condition, digests, said

pytestmark = pytest.mark.slow
CALLS = Path(".cache/calls")  # a write to any other file would end the trial


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    CALLS.parent.mkdir()


def note(call):
    with CALLS.open("a") as file:
        print(call, file=file)


def calls():
    """Return how often the task was opened and `fit` was called since the last time."""
    lines = CALLS.read_text().split()
    CALLS.unlink()
    return lines.count("open"), lines.count("fit")


class Noted(Small):
    def train(self):
        note("open")
        return X[:200] * (2 if Path("edited").exists() else 1), Y[:200]


class Counts(flame.Algorithm):
    def fit(self, client):
        note("fit")
        client.state["time_s"] = client.time_s
        return super().fit(client)


@pytest.mark.parametrize(
    ("settings", "repeated"), [({}, 2), ({"eval": {"blocks": True, "seconds": 5}}, 6)], ids=str
)
def test_a_run_reuses_only_the_very_same_jobs(settings, repeated, monkeypatch):
    of = condition(Counts(), task=Noted(), **settings)
    reusing = flame.run(of)
    assert calls() == (1, 12 + repeated)
    monkeypatch.setattr("flame.runtime.compute.trial_results.KEPT_BYTES", 0)
    assert digests(flame.run(of)) == digests(reusing)
    assert calls() == (1, 12 + 10)
    flame.run(of, resume=True)
    assert calls() == (1, 0)


def test_the_wall_time_counts_the_reused_jobs(monkeypatch):
    monkeypatch.setattr(
        "flame.launch.preflight.trial.first_rounds.perf_counter", count(0, 1e6).__next__
    )
    assert flame.run(condition(Counts())).wall_s // 1e6 == 8


def test_the_command_line_prepares_once():
    sizes = {"clients": 4, "buffer_size": 4, "concurrency": 4, "stop": {"rounds": 3}, "seeds": [1]}
    file = {
        "baselines": {"mine": {"method": f"{__name__}:Counts"}},
        "run_sets": {"few": {"baselines": ["mine"], "task": f"{__name__}:Noted", **sizes}},
    }
    Path("experiments.yaml").write_text(yaml.safe_dump(file))
    for fits in (14, 0):
        done = CliRunner().invoke(app, ["run", "few", "--yes", "--pool", "0", "--resume"])
        assert done.exit_code == 0, done.output
        assert calls() == (1, fits)


def test_worlds_share_a_trial_unless_the_data_have_changed():
    def tried(kind):
        with prepare(condition(Counts(), task=Noted()), flame.World(kind=kind)) as prepared:
            prepared.try_out()
        return calls()[1]

    with sharing_trials():
        assert [tried("sim"), tried("real")] == [10, 0]
        Path("edited").touch()
        assert tried("sim") == 10


def test_a_study_counts_the_work_of_each_seed_once(monkeypatch):
    """The pre-flight has counted that of the first seed, whose run is made in another process."""
    shared = {"task": Noted(), "clients": 4, "hardware": "raspberry_pi_5", "stop": {"rounds": 1}}
    with pytest.warns(match="times on `raspberry_pi_5` are uncertain"):
        alone = [flame.run(flame.Condition(method=Counts(), seed=n, **shared)) for n in (1, 2)]
    fits = calls()[1]
    monkeypatch.setattr("flame.study.study._on_this_host", in_two_processes)
    with pytest.warns(match="times on `raspberry_pi_5` are uncertain"):
        study = flame.experiment([Counts()], seeds=[1, 2], runs="study", **shared)
    assert calls()[1] == fits
    for run, path in zip(alone, sorted(study.paths, key=lambda path: path.name[-6:]), strict=True):
        assert (path / "work.json").read_bytes() == (run.path / "work.json").read_bytes()


def in_two_processes(batch, found, ui, close_task):
    close_task()
    _elsewhere(batch, batch.waiting, Processes(2, ui.relay()), ui)


@pytest.mark.parametrize("method", [flame.FedAvg(), Counts()], ids=type)
def test_an_ended_run_lets_go_of_its_task(method, monkeypatch):
    tasks = []
    monkeypatch.setattr(
        "flame.launch.run.fill_cache", lambda it: tasks.append(weakref.ref(it.task))
    )
    gc.disable()
    try:
        flame.run(condition(method))
        assert [task() for task in tasks] == [None]
    finally:
        gc.enable()


def test_a_loop_of_runs_frees_the_cycles_that_its_program_drops(monkeypatch):
    flame.run(condition(flame.FedAvg(), 1))
    data = X.clone()
    data.itself, dropped = data, weakref.ref(data)
    gc.collect(1)  # it has grown old
    del data
    monkeypatch.setattr("flame.system.malloc_settings._resident_bytes", lambda: 1 << 50)
    flame.run(condition(flame.FedAvg(), 1))
    assert dropped() is None


class NeedsDevices(flame.Algorithm):
    def send(self, server, client):
        assert server.profile(client).device == "raspberry_pi_5"
        return server.weights


def test_the_trial_has_the_devices_of_its_condition():
    with prepare(condition(NeedsDevices(), hardware="raspberry_pi_5"), flame.World()) as prepared:
        assert len(prepared.try_out().jobs) == 8


class Logs(flame.Algorithm):
    log: list = []

    def fit(self, client):
        self.log.append(client.weights())
        client.log(entries=len(self.log))
        return super().fit(client)


def test_the_trial_leaves_nothing_in_a_setting():
    with pytest.warns(UserWarning, match="changes `self.log`"):
        run = flame.run(condition(Logs()))
    assert run.curve()["train_entries"].to_list() == [2.5, 6.5, 10.5]
    assert flame.run(condition(Logs()), resume=True).path == run.path


SEEN = []


class ThroughAGlobal(flame.Algorithm):
    def fit(self, client):
        SEEN.append(client.number)
        return super().fit(client)

    def combine(self, server, replies):
        note(len(SEEN))
        SEEN.clear()
        super().combine(server, replies)


def test_a_fit_that_changes_a_global_is_called_in_every_round():
    with pytest.warns(UserWarning, match="changes the global `SEEN`"):
        flame.run(condition(ThroughAGlobal()), flame.World(pool=0))
    assert CALLS.read_text().split()[-3:] == ["4", "4", "4"]


class Proximal(flame.Algorithm):
    mu: float = 0.5
    slip: str = ""

    def fit(self, client):
        for x, y in client.batches():
            now = client.weights() if self.slip == "no gradient" else client.parameters
            distance = sum((now[name] - client.received[name]).square().sum() for name in now)
            client.step(client.loss(client.model(x), y) + self.mu * distance)


class Momentum(flame.Algorithm):
    beta: float = 0.9
    slip: str = ""

    def combine(self, server, replies):
        velocity = {} if self.slip == "forgotten" else server.state
        for name, change in server.mean_change(replies).items():
            velocity[name] = self.beta * velocity.get(name, 0) + change
            server.weights[name] += velocity[name]


class Shrinks(flame.Algorithm):
    factor: float = 0.5

    def send(self, server, client):
        return {name: self.factor * value for name, value in server.weights.items()}


@pytest.mark.parametrize(
    ("method", "is_told"),
    [
        (Proximal(epochs=2), False),
        (Proximal(epochs=2, mu=0), False),
        (Proximal(epochs=2, slip="no gradient"), True),
        (Momentum(), False),
        (Momentum(slip="forgotten"), True),
        (Shrinks(), False),
        (Shrinks(factor=1), True),
    ],
)
def test_an_algorithm_that_computes_fedavg_is_told_so(method, is_told):
    assert ["exactly FedAvg" in text for text in said(method, 2)] == [True] * is_told
