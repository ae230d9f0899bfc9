"""Each kind of Flower client gives in flame the model that Flower's own FedAvg gives."""

import numpy as np
import pytest
import torch
from flwr.app import ArrayRecord, ConfigRecord, Message, MetricRecord, RecordDict
from flwr.client import Client, NumPyClient
from flwr.clientapp import ClientApp
from flwr.common import Code, FitRes, Status, ndarrays_to_parameters, parameters_to_ndarrays
from flwr.server.strategy import FedAvg

import flame
from flame.errors import ConfigError
from flame.store.rundir import RunDir

ROUNDS, CLIENTS, OK = 3, 2, Status(Code.OK, "")


class Small(flame.Task):
    def model(self):
        model = torch.nn.Linear(3, 2)
        model.load_state_dict({"weight": torch.eye(2, 3), "bias": torch.ones(2)})
        return model

    def train(self, seed=0):
        x = np.random.default_rng(seed).random((16, 3), dtype="float32")
        return x, (x[:, 0] > 0.5).astype("int64")

    def test(self):
        return self.train(1)


def trained(arrays, node, round):
    """Weights and a number of samples, which depend on all that a client is told."""
    return [np.sin(each * round + node) for each in arrays], 3 * node


class Plain(NumPyClient):
    def __init__(self, node):
        self.node = node

    def fit(self, parameters, config):
        return *trained(parameters, self.node, config["server-round"]), {}


class Raw(Client):
    def __init__(self, node):
        self.node = node

    def fit(self, ins):
        given = parameters_to_ndarrays(ins.parameters)
        arrays, samples = trained(given, self.node, ins.config["server-round"])
        return FitRes(OK, ndarrays_to_parameters(arrays), samples, {"loss": 1.0})


def messages(round_of, named=True):
    app = ClientApp()

    @app.train()
    def train(message, context):
        given, round = message.content["arrays"], round_of(message, context)
        arrays, samples = trained(given.to_numpy_ndarrays(), context.node_id, round)
        if named:
            arrays = dict(reversed([*zip(given, map(torch.tensor, arrays), strict=True)]))
        content = {"a": ArrayRecord(arrays), "m": MetricRecord({"num-examples": samples})}
        return Message(RecordDict(content), reply_to=message)

    return app


def told(message, context):
    return message.content["config"]["server-round"]


def counted(message, context):
    seen = context.state.setdefault("mine", ConfigRecord({"rounds": ""}))
    seen["rounds"] += "x"
    return len(seen["rounds"])


def naming_mod(message, context, call_next):
    context.run_config["node"] = context.node_id
    return call_next(message, context)


KINDS = {
    "numpy": Plain,
    "client": Raw,
    "client_fn with a mod": lambda node: ClientApp(
        lambda context: Plain(context.run_config["node"]).to_client(), [naming_mod]
    ),
    "messages": lambda node: messages(told),
    "messages with a list": lambda node: messages(told, named=False),
    "state": lambda node: messages(counted),
}


class Chosen(flame.Flower):
    def client(self, context):
        return KINDS[self.config["kind"]](context.node_id)


class Remembering(Chosen):
    remembers = True


def condition(method):
    sizes = dict.fromkeys(("clients", "buffer_size", "concurrency"), CLIENTS)
    return flame.Condition(task=Small(), method=method, stop={"rounds": ROUNDS}, **sizes)


@pytest.mark.slow_except("client_fn with a mod")
@pytest.mark.parametrize("kind", KINDS)
def test_the_model_is_that_of_flowers_fedavg(kind, tmp_path):
    arrays = [each.numpy() for each in Small().model().state_dict().values()]
    for round in range(1, ROUNDS + 1):
        replies = [trained(arrays, node + 1, round) for node in range(CLIENTS)]
        results = [(None, FitRes(OK, ndarrays_to_parameters(a), n, {})) for a, n in replies]
        arrays = parameters_to_ndarrays(FedAvg().aggregate_fit(round, results, [])[0])
    method = (Remembering if kind == "state" else Chosen)(config={"kind": kind})
    run = flame.run(condition(method), runs=tmp_path)
    for found, wanted in zip(run.model().state_dict().values(), arrays, strict=True):
        np.testing.assert_allclose(found, wanted, atol=1e-5)
    assert RunDir(run.path).telemetry.frame("trainer_round")["loss"].min() > 0


def test_state_is_never_dropped_silently(tmp_path):
    with pytest.raises(ConfigError, match="add `remembers = True` to `Chosen`"):
        flame.run(condition(Chosen(config={"kind": "state"})), runs=tmp_path)
