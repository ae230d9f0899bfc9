"""Live logging: what callbacks get, what the real libraries store, and loggers that fail."""

import json
import os
import random
import struct
import subprocess
import sys

import numpy as np
import pytest
import torch
import typer
from typer.testing import CliRunner

import flame
from flame.analysis.run_metrics import LearningRun
from flame.cli import app
from flame.errors import ConfigError
from flame.launch.results.live import callback_process, trackers
from flame.store.provenance import origin_of
from flame.store.rundir import RunDir
from flame.system.locks import try_lock
from tests.waiting import COMMAND_S

CONDITION = flame.Condition(
    method=flame.FedAvg(lr=0.1), clients=4, buffer_size=4, concurrency=4, stop={"rounds": 3}
)
OFFLINE = {
    "WANDB_MODE": "offline",
    "WANDB_ERROR_REPORTING": "false",
    "MLFLOW_DISABLE_TELEMETRY": "true",
    "DO_NOT_TRACK": "true",
}


@pytest.fixture(autouse=True)
def offline(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in [name for name in os.environ if name.startswith(("WANDB_", "MLFLOW_"))]:
        monkeypatch.delenv(name)
    for name, value in OFFLINE.items():
        monkeypatch.setenv(name, value)
    for name in ("CONFIG", "CACHE", "DATA"):
        monkeypatch.setenv(f"WANDB_{name}_DIR", str(tmp_path / "wandb-home"))


class Recorder(flame.Callback):
    def __init__(self):
        self.evaluations = []

    def on_start(self, run, settings):
        self.run, self.settings = run, settings

    def on_evaluation(self, round, metrics):
        self.evaluations.append((round, metrics))
        self.was_live = not (self.run / "checksums.json").exists()
        random.random(), np.random.rand(), torch.rand(1)

    def on_end(self, verdict):
        self.verdict = verdict


def weights(run):
    return (run.path / "model.safetensors").read_bytes()


@pytest.mark.slow
@pytest.mark.parametrize(
    "world",
    [flame.World(), pytest.param(flame.World(kind="real", wait=False), marks=pytest.mark.real)],
    ids=["sim", "real"],
)
def test_a_callback_gets_the_curve_of_the_run(world):
    recorder = Recorder()
    run = flame.run(CONDITION, world, log=recorder)
    names = ("score", "accuracy", "loss", "mcc", "time_s")
    got = [(round, *(metrics[name] for name in names)) for round, metrics in recorder.evaluations]
    np.testing.assert_allclose(got, run.curve().select("commits", *names).rows(), rtol=1e-12)
    assert (recorder.run, recorder.verdict, recorder.was_live) == (run.path, "COMPLETED", True)
    assert (recorder.settings["method.lr"], recorder.settings["world"]) == (0.1, world.kind)
    assert weights(run) == weights(flame.run(CONDITION))


@pytest.mark.slow
@pytest.mark.parametrize(
    "world",
    [
        flame.World(),
        flame.World(blobs="none"),
        pytest.param(flame.World(kind="real", wait=False), marks=pytest.mark.real),
    ],
    ids=["sim", "from its checkpoint", "real"],
)
def test_a_callback_gets_the_whole_curve_of_an_extended_run(world):
    def run_for(rounds, **more):
        settings = {"task": "toy", "clients": 4, "eval": {"every": 2}, "stop": {"rounds": rounds}}
        recorder = Recorder()
        run = flame.run(flame.Condition(baseline="fedavg", **settings), world, log=recorder, **more)
        return run, recorder.evaluations

    shorter, _ = run_for(5)
    longer, extended = run_for(8, resume=True)
    assert origin_of(RunDir(longer.path)).extends == shorter.path.name
    assert extended == run_for(8)[1]


def tensorboard_scores(folder):
    from tensorboardX.proto.event_pb2 import Event

    [file] = folder.iterdir()
    rest = file.read_bytes()
    while rest:
        [size] = struct.unpack("<Q", rest[:8])
        event, rest = Event.FromString(rest[12 : 12 + size]), rest[16 + size :]
        for value in event.summary.value:
            if value.tag == "eval/score":
                yield event.step, value.simple_value


def wandb_records(file):
    """A small file is one block: a head of 7 bytes, then records with heads of 7 bytes."""
    from wandb.proto.wandb_internal_pb2 import Record

    rest = file.read_bytes()[7:]
    while len(rest) > 7:
        _, size, _ = struct.unpack("<IHB", rest[:7])
        yield Record.FromString(rest[7 : 7 + size])
        rest = rest[7 + size :]


READ_MLFLOW = """
import json, mlflow
[run] = mlflow.search_runs(experiment_names=["flame"], output_format="list")
scores = mlflow.MlflowClient().get_metric_history(run.info.run_id, "score")
print(json.dumps([run.info.run_name, run.info.status, run.data.params["method.lr"],
                  run.data.tags["reason"],
                  sorted([score.step, score.value] for score in scores)]))
"""


@pytest.mark.slow
def test_the_three_libraries_store_the_curve_the_settings_and_the_reason(tmp_path):
    rule = "{type: saturation, warm_up: 3, patience: 1, horizon: 1, stall: 1}"
    reason = "the mean score has gained at most 100 % in 1 rounds"
    (tmp_path / "experiments.yaml").write_text(
        "run_sets: {mine: {task: toy, clients: 4, clients_per_round: 4, method: {lr: 0.25},"
        f" stop: {{rounds: 4, rule: {rule}}}, baselines: [fedavg], seeds: [1]}}}}"
    )
    done = CliRunner().invoke(app, "run mine --yes --pool 0 --log tensorboard,wandb,mlflow")
    assert done.exit_code == 0, done.output
    assert "failed" not in done.output
    assert "FLAME_LOG" not in os.environ
    [path] = tmp_path.glob("runs/*_sim")
    curve = LearningRun(RunDir(path)).curve.select("commits", "score").rows()

    events = [*tensorboard_scores(tmp_path / "runs" / "tensorboard" / path.name)]
    np.testing.assert_allclose(events, curve, rtol=1e-6)
    assert reason.encode() in next(tmp_path.glob("runs/tensorboard/*/*")).read_bytes()

    records = [*wandb_records(next(tmp_path.glob("wandb/offline-run-*/*.wandb")))]
    history = [
        {item.key or item.nested_key[0]: json.loads(item.value_json) for item in one.history.item}
        for one in records
        if one.HasField("history")
    ]
    assert [(row["round"], row["score"]) for row in history] == curve
    [started] = [record.run for record in records if record.HasField("run")]
    assert started.display_name == path.name
    assert {item.key: item.value_json for item in started.config.update}["method.lr"] == "0.25"
    summary = {item.key: item.value_json for one in records for item in one.summary.update}
    assert json.loads(summary["reason"]) == reason

    read = subprocess.check_output([sys.executable, "-c", READ_MLFLOW], timeout=COMMAND_S)
    assert json.loads(read) == [path.name, "FINISHED", "0.25", reason, [*map(list, curve)]]


@pytest.mark.slow
@pytest.mark.parametrize("method", ["on_start", "on_evaluation", "on_end"])
@pytest.mark.parametrize("error", [OSError("disk full"), SystemExit("disk full")])
def test_a_callback_that_raises_is_dropped_and_the_others_go_on(method, error):
    def fail(*_):
        raise error

    broken, recorder = type("Broken", (flame.Callback,), {method: fail})(), Recorder()
    with pytest.warns(UserWarning, match="`Broken` failed.*disk full") as caught:
        run = flame.run(CONDITION, log=[broken, recorder])
    assert (run.verdict, len(caught), len(recorder.evaluations)) == ("COMPLETED", 1, 3)


@pytest.mark.slow_except("hangs")
@pytest.mark.parametrize(
    ("body", "limit_s", "note"),
    [
        ("raise OSError('no server')", 100, "OSError: no server"),
        ("os._exit(9)", 100, "ended with code 9"),
        ("threading.Event().wait()", 0.5, "hadn't finished 0.5 s after the run"),
    ],
    ids=["raises", "dies", "hangs"],
)
def test_a_logger_by_name_cannot_harm_the_run(tmp_path, monkeypatch, body, limit_s, note):
    (tmp_path / "my_logger.py").write_text(
        "import os, threading, flame\n"
        f"class Mine(flame.Callback):\n    def on_evaluation(self, round, metrics): {body}\n"
    )
    monkeypatch.setattr(callback_process, "END_S", limit_s)
    with pytest.warns(UserWarning, match=note):
        run = flame.run(CONDITION, log="my_logger:Mine")
    assert run.verdict == "COMPLETED"
    assert weights(run) == weights(flame.run(CONDITION))


@pytest.mark.parametrize(
    ("log", "message"), [("tensorbord", "did you mean `tensorboard`"), (print, "neither a name")]
)
def test_an_unknown_logger_is_refused_before_the_run(tmp_path, log, message):
    with pytest.raises(ConfigError, match=message):
        flame.run(CONDITION, log=log)
    assert not (tmp_path / "runs").exists()


@pytest.mark.parametrize("command", ["run toy", "resume runs/none", "sweep toy-rates"])
def test_the_flag_does_not_outlive_its_command(command):
    name, argument = command.split()
    chosen = typer.main.get_command(app).commands[name]
    chosen.make_context(name, [argument, "--log", "tensorboard"])
    assert "FLAME_LOG" not in os.environ
    refused = CliRunner().invoke(app, [name, "missing", "--log", "tensorboard"])
    assert refused.exit_code == 2
    assert "FLAME_LOG" not in os.environ


@pytest.mark.slow
def test_a_trial_of_a_sweep_gets_the_metrics_and_stays_open(monkeypatch):
    wandb = pytest.importorskip("wandb")
    monkeypatch.setenv("WANDB_SWEEP_ID", "sweep1")
    monkeypatch.setenv("WANDB_RUN_ID", "trial1")
    try:
        with wandb.init(config={"seed": 5}) as trial:
            run = flame.run(CONDITION, log="wandb")
            assert wandb.run is trial
            assert (trial.config["seed"], trial.config["flame"]["method.lr"]) == (5, 0.1)
            assert trial.summary["verdict"] == "COMPLETED"
            assert trial.summary["loss"] == run.curve()["loss"][-1]
    finally:
        wandb.teardown()


def test_loggers_begin_their_runs_in_mlflow_one_at_a_time(tmp_path, monkeypatch):
    def begin(*arguments):
        with (tmp_path / "flame/mlflow.lock").open("ab") as other:
            could_lock.append(try_lock(other))

    could_lock = []
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setitem(sys.modules, "mlflow", sys)
    monkeypatch.setattr(trackers.MlFlow, "_begin", begin)
    trackers.MlFlow().on_start(tmp_path, {})
    begin()
    assert could_lock == [False, True]


class Curves(flame.Callback):
    def __init__(self):
        self.losses = {}

    def on_start(self, run, settings):
        self.current = self.losses.setdefault(run.name, [])

    def on_evaluation(self, round, metrics):
        self.current.append(metrics["loss"])


@pytest.mark.slow
@pytest.mark.parametrize("is_object", [True, False])
def test_an_experiment_logs_each_computed_run(tmp_path, monkeypatch, is_object):
    monkeypatch.setenv("FLAME_CORES", "2")
    monkeypatch.setattr("flame.launch.preflight.findings.runs_at_once", lambda *_: 2)
    log = Curves() if is_object else "tensorboard"
    for _ in range(2):  # the second call keeps both runs
        results = flame.experiment(["fedavg"], seeds=[1, 2], stop={"rounds": 3}, log=log)
    if is_object:
        assert log.losses == {run.path.name: run.curve()["loss"].to_list() for run in results}
    else:
        logged = [file.parent.name for file in tmp_path.glob("runs/tensorboard/*/events*")]
        assert sorted(logged) == sorted(run.path.name for run in results)


def test_an_experiment_refuses_an_unknown_logger_before_any_run(tmp_path):
    with pytest.raises(ConfigError, match="tensorboard"):
        flame.experiment(["fedavg"], stop={"rounds": 3}, log="tensorbord")
    assert not (tmp_path / "runs").exists()
