"""With its defaults an algorithm is FedAvg, under every setting that has a meaning for it."""

import pytest
import torch
from torch import nn

import flame
from tests.methods.algorithm.small import Small, condition, weights

pytestmark = pytest.mark.slow

ASYNC = {
    "loop": "async",
    "buffer_size": 2,
    "concurrency": 3,
    "refill": "at_arrival",
    "rate": "fedbuff",
}
SETTINGS = {
    "plain": {},
    "partial": {"buffer_size": 2, "select": "random"},
    "buffers": {"task": Small(norm=True)},
    "stale": ASYNC,
    "stale buffers": ASYNC | {"task": Small(norm=True)},
    "links": {"network": {"down_mbit": 0.1, "up_mbit": 0.05}},
    "server optimizer": {"server_opt": {"type": "adam", "lr": 0.01}},
    "median": {"aggregate": "median"},
    "clipped": {"aggregate": {"type": "clip", "norm": 0.05}},
    "int8": {"payload": {"up": "int8"}, "network": {"up_mbit": 0.05}},
    "top k": {"payload": {"up": {"type": "top_k", "share": 0.1}}, "network": {"up_mbit": 0.05}},
    "bf16": {"payload": {"wire_dtype": "bf16"}, "network": {"up_mbit": 0.05}},
    "oort": {"buffer_size": 2, "select": "oort"},
    "losses first": {"buffer_size": 2, "select": {"type": "power_of_choice", "candidates": 3}},
    "variance gate": {
        "commit": [{"type": "variance", "threshold": 1e-9}, {"type": "cap", "max": 2}]
    },
}


class Spelled(flame.Algorithm):
    """The defaults, as a user would write them."""

    def send(self, server, client):
        return {name: weight.clone() for name, weight in server.weights.items()}

    def fit(self, client):
        for x, y in client.batches():
            client.step(client.loss(client.outputs(x, y), y))
        return client.weights()


class Averaged(flame.Algorithm):
    def combine(self, server, replies):
        server.weights = server.mean(replies)


def assert_same(run, reference):
    assert run.verdict == "COMPLETED", run.reason
    torch.testing.assert_close(weights(run), weights(reference), rtol=0, atol=1e-6)
    columns = ("time_s", "passes")
    assert run.curve().select(columns).equals(reference.curve().select(columns))


@pytest.mark.parametrize("settings", SETTINGS.values(), ids=SETTINGS)
def test_the_defaults_give_the_model_and_the_time_of_fedavg(settings):
    reference = flame.run(condition(flame.FedAvg(), **settings))
    for method in (flame.Algorithm(), Spelled()):
        assert_same(flame.run(condition(method, **settings)), reference)


@pytest.mark.parametrize("name", ["plain", "buffers", "median", "server optimizer"])
def test_the_mean_of_the_replies_is_fedavg_in_rounds(name):
    reference = flame.run(condition(flame.FedAvg(), **SETTINGS[name]))
    assert_same(flame.run(condition(Averaged(), **SETTINGS[name])), reference)


class Wide(Small):
    """Large enough for the faster digest, and the running sums of FedAvg."""

    def model(self):
        torch.manual_seed(0)
        return nn.Sequential(nn.Linear(8, 90_000), nn.ReLU(), nn.Linear(90_000, 4))

    def clients(self, count):
        return [[2 * client, 2 * client + 1] for client in range(count)]


def test_the_defaults_are_fedavg_on_a_large_model():
    settings = {"task": Wide(), "clients": 7, "buffer_size": 7, "eval": {"every": 2, "rows": 4}}
    reference = flame.run(condition(flame.FedAvg(steps=1, lr=1e-3), 2, **settings))
    for method in (flame.Algorithm, Spelled):
        assert_same(flame.run(condition(method(steps=1, lr=1e-3), 2, **settings)), reference)
