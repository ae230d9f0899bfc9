"""The code of stored runs may derive from `TorchMethod`, which `Algorithm` has replaced."""

import pickle
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import torch

import flame
from flame.launch.run import resume
from flame.migrations.modules import former_names
from flame.migrations.torch_method import TorchMethod
from flame.runtime.replay import replay
from tests.launch.interrupted import cut_short
from tests.methods.algorithm.small import condition, digests, weights
from tests.user_code.conftest import project  # noqa: F401
from tests.waiting import COMMAND_S


class Twice(TorchMethod):
    """It has a state, goes over its batches twice, and has a hook of FedAvg's server."""

    def fit(self, client):
        first, second = ([y for _, y in client.batches()] for _ in range(2))
        assert all(map(torch.equal, first, second, strict=True))
        client.state["jobs"] = client.state.get("jobs", 0) + 1
        assert "3.bias" in client.given.server
        super().fit(client)

    def beside(self, memory, at):
        return {"3.bias": torch.full((4,), 9.0).numpy()}


@pytest.mark.parametrize(
    ("module", "name", "today"),
    [
        ("flame", "TorchMethod", TorchMethod),
        ("flame.methods", "TorchMethod", TorchMethod),
        ("flame.methods.torch_method", "TorchMethod", TorchMethod),
        ("flame.methods.torch_client", "Client", flame.Client),
        ("flame", "Surrogate", flame.tasks.Surrogate),
    ],
)
def test_imports_and_pickles_find_a_removed_name(module, name, today):
    imported = {}
    with former_names():
        exec(f"from {module} import {name}", imported)
        assert imported[name] is pickle.loads(f"c{module}\n{name}\n.".encode()) is today
    assert not hasattr(flame, name) or today is flame.Client


def test_a_star_imports_it_only_in_stored_code():
    stored, new = {}, {}
    with former_names():
        exec("from flame import *", stored)
    exec("from flame import *", new)
    assert stored["TorchMethod"] is TorchMethod
    assert not {"TorchMethod", "Surrogate"} & new.keys()


@pytest.mark.slow
def test_such_a_run_goes_on_with_the_steps_of_fedavg(tmp_path):
    chosen, world = condition(Twice(), 5), flame.World(checkpoint=1)
    run = flame.run(chosen, runs=tmp_path / "whole")
    plain = flame.run(condition(flame.FedAvg(), 5), runs=tmp_path / "plain")
    torch.testing.assert_close(weights(run), weights(plain))
    resumed = resume(cut_short(chosen, world, tmp_path, 40), chosen, world)
    assert digests(resumed) == digests(run)
    assert not [node for node in replay(resumed.path) if node.difference or node.skipped]


STORED = """
import flame
from flame.methods.fedprox import FedProx

class Old(flame.TorchMethod):
    def fit(self, client):
        import flame.methods.scaffold
        assert FedProx is flame.FedProx
        super().fit(client)
"""


@pytest.mark.slow
def test_a_new_process_resumes_stored_code_that_it_refuses_as_a_program(project):  # noqa: F811
    def python(*words):
        command = [sys.executable, *map(str, words)]
        return subprocess.run(
            command, capture_output=True, text=True, timeout=COMMAND_S, check=False
        )

    Path("old.py").write_text(STORED)
    with former_names():
        settings = {"task": "task:Mine", "method": "old:Old", "clients": 2}
        short, long = (flame.run(flame.Condition(**settings, stop={"rounds": n})) for n in (1, 2))
    assert "No module named 'flame.methods.fedprox'" in python("old.py").stderr
    Path("old.py").unlink()
    long_digests = digests(long)
    shutil.rmtree(long.path)
    done = python("-m", "flame", "resume", short.path, "--trust-code", "--set", "stop.rounds=2")
    assert done.returncode == 0, done.stdout + done.stderr
    assert digests(flame.open_runs(max(Path("runs").glob("2*")))[0]) == long_digests
