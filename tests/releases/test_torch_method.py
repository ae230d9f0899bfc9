"""The code of stored runs may derive from `TorchMethod`, which `Algorithm` has replaced."""

import pickle

import pytest
import torch

import flame
from flame.launch.run import resume
from flame.migrations.torch_method import TorchMethod
from flame.runtime.replay import replay
from tests.launch.interrupted import cut_short
from tests.methods.algorithm.small import condition, digests, weights


class Twice(flame.TorchMethod):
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
    exec(f"from {module} import {name}", imported)
    assert imported[name] is pickle.loads(f"c{module}\n{name}\n.".encode()) is today
    assert name not in dir(flame) or today is flame.Client


def test_a_star_imports_it_too():
    imported = {}
    exec("from flame import *", imported)
    assert imported["TorchMethod"] is TorchMethod


@pytest.mark.slow
def test_such_a_run_goes_on_with_the_steps_of_fedavg(tmp_path):
    chosen, world = condition(Twice(), 5), flame.World(checkpoint=1)
    run = flame.run(chosen, runs=tmp_path / "whole")
    plain = flame.run(condition(flame.FedAvg(), 5), runs=tmp_path / "plain")
    torch.testing.assert_close(weights(run), weights(plain))
    resumed = resume(cut_short(chosen, world, tmp_path, 40), chosen, world)
    assert digests(resumed) == digests(run)
    assert not [node for node in replay(resumed.path) if node.difference or node.skipped]
