"""`flame.experiment`: the runs of a loop over `flame.run`, side by side, and each only once."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

import flame
from flame.config.baselines import AlgorithmWarning
from flame.config.experiment_arguments import arguments_of, condition_at
from flame.config.fingerprint import run_fp
from flame.errors import ComparisonWarning
from flame.launch.preflight import findings
from flame.store.rundir import RunDir
from tests.refusals import assert_refused
from tests.store.other_code import edited_flame, vouch_for_all
from tests.waiting import COMMAND_S, wait_until

SHARED = {"clients": 6, "buffer_size": 3, "concurrency": 3, "stop": {"rounds": 3}}


class Halved(flame.Algorithm):
    part: float = 0.5

    def combine(self, server, replies):
        for name, change in server.mean_change(replies).items():
            server.weights[name] += self.part * change


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FLAME_CORES", "1")


@pytest.fixture
def two_at_once(monkeypatch):
    """However many cores and how much memory this machine has."""
    monkeypatch.setattr(findings, "room_for_runs", lambda *_: 2)
    monkeypatch.setattr(findings, "is_sooner_here", lambda *_: False)


def models(paths):
    return [(path / "model.safetensors").read_bytes() for path in paths]


@pytest.mark.slow
def test_side_by_side_it_has_the_bits_of_a_loop_and_keeps_finished_runs(two_at_once):
    names = ["fedprox", "fedavg"]
    settings = {"method": {"lr": 0.2, "steps": 1}, **SHARED}
    with pytest.warns(AlgorithmWarning, match="is FedAvg with one local step"):
        results = flame.experiment(names, seeds=[1], **settings)
    conditions = [flame.Condition(baseline=name, **settings) for name in names]
    with pytest.warns(AlgorithmWarning, match="is FedAvg with one local step"):
        loop = [flame.run(condition, runs="loop").path for condition in conditions]
    assert models(results.paths) == models(loop)
    assert {RunDir(path).world.pool for path in results.paths} == {"auto"}
    again = flame.experiment(names[::-1], seeds=[1], **settings)
    assert again.paths == results.paths[::-1]
    assert again.table().frame["baseline"].to_list() == names[::-1]


@pytest.mark.slow
def test_it_tunes_as_the_command_does():
    tune = {
        "grid": {"method.lr": np.array([0.001, 0.03, 0.3])},
        "seeds": range(1),
        "by": "time",
        "target": 0.85,
    }
    with pytest.warns(ComparisonWarning, match="edge of its grid"):
        results = flame.experiment(
            "fedavg", seeds=[1], tune=tune, eval={"validation": 0.3}, **SHARED
        )
    assert results.tuned().frame["chosen"].to_list() == [0.3]
    assert results.finals()["method.lr", "seed"].rows() == [(0.3, 1)]
    assert flame.open_runs("runs").paths == results.paths


@pytest.mark.slow
def test_tuning_the_problem_itself_is_doubted():
    tune = {"grid": {"clients": [4]}}
    with pytest.warns(ComparisonWarning) as caught:
        flame.experiment("fedavg", seeds=[1], tune=tune, **SHARED)
    assert "`clients` was tuned, but it changes the problem" in str(caught[0].message)


@pytest.mark.slow
def test_runs_of_other_code_are_named_and_made_again_on_request(monkeypatch):
    vouch_for_all(monkeypatch)

    def tuned(**more):
        tune = {"grid": {"method.lr": [0.1]}}
        return flame.experiment("fedavg", seeds=[1], tune=tune, **more, **SHARED)

    with edited_flame():
        first = tuned()
    with pytest.warns(UserWarning, match="other code"):
        assert tuned().paths == first.paths
    assert not any("other code" in note for note in tuned(rerun_outdated=True).table().notes)
    assert len([*Path("runs").glob("*_sim")]) == 4


@pytest.mark.slow
def test_a_single_method_needs_no_list():
    results = flame.experiment(flame.FedProx(mu=0.1), seeds=[1], **SHARED)
    assert results.finals()["method.mu"].to_list() == [0.1]


@pytest.mark.slow
def test_a_users_own_files_in_a_folder_tuning_are_left_alone():
    Path("runs/tuning").mkdir(parents=True)
    Path("runs/tuning/best.json").write_text("{}")
    assert len(flame.experiment("fedavg", seeds=[1], **SHARED)) == 1


@pytest.mark.slow
def test_a_run_of_another_run_set_is_no_seed_of_this_one():
    flame.run(flame.Condition(baseline="fedavg", **SHARED), run_set="other")
    results = flame.experiment(["fedavg"], seeds=[1, 2], run_set="my_study", **SHARED)
    assert results.table().frame["seeds"].to_list() == [2]


@pytest.mark.parametrize(
    ("algorithm", "point", "plain"),
    [
        ("fedavg", {}, {"baseline": "fedavg", "method": {"lr": 0.2}}),
        ("fedavg", {"method.steps": 7}, {"baseline": "fedavg", "method": {"lr": 0.2, "steps": 7}}),
        (Halved, {"method.part": 0.1}, {"method": Halved(lr=0.2, part=0.1)}),
        (Halved(lr=0.5), {}, {"method": Halved(lr=0.5)}),
        (Halved(lr=0.5, part=0.2), {"method.lr": 1.0}, {"method": Halved(lr=1.0, part=0.2)}),
        (
            flame.FedProx(mu=0.3),
            {"buffer_size": 2},
            {"method": flame.FedProx(lr=0.2, mu=0.3), "buffer_size": 2},
        ),
        (
            {"baseline": "fedbuff", "concurrency": 5},
            {"server_opt.lr": 0.5},
            {
                "baseline": "fedbuff",
                "concurrency": 5,
                "method": {"lr": 0.2},
                "server_opt": {"lr": 0.5},
            },
        ),
        (
            flame.Condition(method=Halved(lr=0.4), seed=9, **SHARED),
            {"method.part": 0.1},
            {"method": Halved(lr=0.4, part=0.1)},
        ),
    ],
)
def test_shared_settings_lie_below_the_algorithms_and_a_point_above(algorithm, point, plain):
    made = condition_at(arguments_of(algorithm, {**SHARED, "method": {"lr": 0.2}}), point, 4)
    assert run_fp(made) == run_fp(flame.Condition(**{**SHARED, **plain}, seed=4))


def test_an_algorithms_settings_change_a_shared_object():
    arguments = arguments_of({"method": {"part": 0.1}}, {"method": Halved(lr=0.4)})
    assert arguments["method"] == Halved(lr=0.4, part=0.1)


def test_a_point_can_change_one_rule_of_a_baselines_list():
    made = condition_at(arguments_of("fwdllm", SHARED), {"commit.variance.threshold": 0.7}, 1)
    plain = flame.Condition(baseline="fwdllm", **SHARED)
    assert [rule.type for rule in made.commit] == [rule.type for rule in plain.commit]
    assert made.commit[0].threshold == 0.7


@pytest.mark.parametrize(
    ("algorithms", "more", "words"),
    [
        ([], {}, "no runs"),
        (["fedavg"], {"seeds": []}, "no runs"),
        (["fedavg"], {"seeds": 3}, "list"),
        (["fedavg", "fedavg"], {}, "`fedavg seed 1` twice"),
        (["fedavg"], {"seed": 1}, "seeds=[1, 2, 3]"),
        (["fedavg"], {"rounds": 1}, "rounds"),
        (["fedavg"], {"tune": {"grid": {"method.lr": (0.1, 0.2)}, "seeds": [1]}}, "seed 1 is in"),
        ([Halved], {"tune": {"grid": {"method.prat": [0.1]}}}, "prat"),
        ([Halved], {"tune": {"override": {"halved": {"method.part": [0.1]}}}}, "`Halved`"),
    ],
)
def test_a_mistake_is_refused_before_anything_runs(algorithms, more, words):
    assert_refused(lambda: flame.experiment(algorithms, **more, **SHARED), words)
    assert not Path("runs").exists()


SCRIPT = """
import os, signal, sys
import torch
import flame
from flame.launch.preflight import findings

signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background jobs ignore it
findings.room_for_runs = lambda *_: 2
findings.is_sooner_here = lambda *_: False
X = torch.randn(80, 4, generator=torch.Generator().manual_seed(0))
print("the script has begun")

class Errors(flame.Task):
    def model(self):
        return torch.nn.Linear(4, 1)

    def train(self):
        return X[:60], X[:60, 0]

    def test(self):
        return X[60:], X[60:, 0]

    def metrics(self, outputs, y):
        return {"error_margin": (outputs[:, 0] - y).abs().mean().item()}

class Fragile(flame.Algorithm):
    def combine(self, server, replies):
        if server.version == 6 and os.path.exists("fail"):
            raise RuntimeError("a bug of mine")
        super().combine(server, replies)

settings = dict(task=Errors(), clients=2, clients_per_round=2, stop={"rounds": int(sys.argv[1])})
print(flame.experiment(["fedavg", Fragile], seeds=[1, 2], **settings).table())
"""


def script(rounds):
    Path("study.py").write_text(SCRIPT)
    line, environment = (
        [sys.executable, "study.py", str(rounds)],
        os.environ | {"PYTHONWARNINGS": ""},
    )
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    return subprocess.Popen(line, env=environment, text=True, **pipes)


@pytest.mark.slow
def test_a_script_needs_no_guard_is_warned_once_and_gets_no_table_that_lacks_a_run():
    Path("fail").touch()
    printed, said = script(8).communicate(timeout=COMMAND_S)
    assert printed == "the script has begun\n"
    assert "2 of 4 runs haven't finished" in said
    assert "a bug of mine" in said
    [warning] = [line for line in said.splitlines() if "Warning: " in line]
    assert "study.py:" in warning
    assert "`error_margin`" in warning


@pytest.mark.slow
def test_ctrl_c_ends_the_runs_in_order_and_then_the_script():
    process = script(100_000)
    wait_until(lambda: len([*Path("runs").glob("*/checkpoint")]) == 2, process)
    process.send_signal(signal.SIGINT)
    _, said = process.communicate(timeout=COMMAND_S)
    assert "KeyboardInterrupt: to go on, repeat the call" in said
    assert [RunDir(path).verdict.verdict for path in Path("runs").iterdir()] == ["INTERRUPTED"] * 2
