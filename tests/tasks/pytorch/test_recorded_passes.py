"""A replayed pass has the bits of the usual one, and code with other effects is never left out."""

import random
import sys

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn import functional

import flame
from flame.core.computations import Work
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.replay import replay
from flame.tasks.pytorch.kernel_replay import recorded_passes
from flame.tasks.pytorch.kernel_replay.kernel_recorder import Recording
from flame.vectors import vector

SCALE = 2
CALLS = []


class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.layers, self.width = nn.ModuleList([nn.Linear(6, 16), nn.Linear(16, 16)]), 6
        self.head = nn.Linear(16, 3)

    def forward(self, x):
        x = x.view(-1, self.width) / SCALE
        for layer in self.layers:
            x = functional.dropout(functional.relu(layer(x), inplace=True), 0.2, self.training)
        return functional.log_softmax(self.head(x), dim=1)


class SharedGradient(Net):
    """Both biases get views of one gradient."""

    def __init__(self):
        super().__init__()
        self.one, self.two = nn.Parameter(torch.zeros(3)), nn.Parameter(torch.zeros(1, 3))

    def forward(self, x):
        shift = self.one.view(1, 3) + self.two.view(3).view(1, 3)
        return self.head(self.layers[1](self.layers[0](x))) + shift


class Branches(Net):
    def forward(self, x):
        x = self.layers[1](self.layers[0](x))
        return self.head(x if x.sum() > 0 else -x)


class Counts(Net):
    def forward(self, x):
        CALLS.append(1)
        return self.head(self.layers[1](self.layers[0](x)))


class RarelyFlips(Net):
    def forward(self, x):
        return self.head(self.layers[1](self.layers[0](-x if random.random() < 0.1 else x)))


class ThroughNumpy(Net):
    def forward(self, x):
        return self.head(self.layers[1](self.layers[0](torch.from_numpy(x.numpy() * 2))))


class Masks(Net):
    def forward(self, x):
        return self.head(self.layers[1](self.layers[0](x - x[x > 0].mean())))


class KeepsMeanOfInputs(Net):
    def forward(self, x):
        return self.head(self.layers[1](self.layers[0](x - torch.tensor([x.mean()]))))


class KeepsSumOfWeights(Net):
    def forward(self, x):
        total = self.head.bias.detach().sum()
        return self.head(self.layers[1](self.layers[0](x))) * torch.tensor([total])


class KeepsRandomNumber(Net):
    def forward(self, x):
        return self.head(self.layers[1](self.layers[0](x * torch.as_tensor([torch.rand(())]))))


class KeepsRareCount(Net):
    def forward(self, x):
        return self.head(self.layers[1](self.layers[0](x + torch.Tensor([(x > 2.5).sum()]))))


class SplitsByValue(Net):
    def forward(self, x):
        left, right = x.tensor_split(1 + (x > 2.5).sum().view(1), 1)
        return self.head(self.layers[1](self.layers[0](torch.cat([right, left], 1))))


def rarely_halved(x):
    return x / 2 if x.max().tolist() > 2.5 else x


class Scaler(nn.Identity):
    normalize = staticmethod(rarely_halved)


class CallsPart(Net):
    def __init__(self):
        super().__init__()
        self.scaler = Scaler()

    def forward(self, x):
        return self.head(self.layers[1](self.layers[0](self.scaler.normalize(x))))


def own_activation():
    layer = nn.TransformerEncoderLayer(6, 1, 4, 0, rarely_halved, batch_first=True)
    return nn.Sequential(nn.Unflatten(1, (1, 6)), layer, nn.Flatten(), nn.Linear(6, 3))


class Tempered(Net):
    def __init__(self):
        super().__init__()
        self.temperature = 1.0

    def forward(self, x):
        return self.head(self.layers[1](self.layers[0](x))) / self.temperature


class Annealing(flame.LocalSgd):
    def work(self, task, given):
        task.model.module.temperature = 1.0 + given.version
        return super().work(task, given)


def hooked():
    model = Net()
    model.head.register_forward_hook(lambda *_: CALLS.append(1))
    return model


def tied():
    square = nn.Linear(6, 6)
    return nn.Sequential(square, nn.Tanh(), square, nn.LayerNorm(6), nn.Linear(6, 3))


def zeros():
    model = nn.Linear(6, 3)
    nn.init.zeros_(model.weight)
    return model


REPLAYED = {
    "own class": Net,
    "shared gradient": SharedGradient,
    "tempered": Tempered,
    "tied": tied,
    "zeros": zeros,
    "wide": lambda: nn.Sequential(nn.Linear(6, 8192), nn.GELU(), nn.Linear(8192, 3)),
    "convolution": lambda: nn.Sequential(
        nn.Unflatten(1, (1, 6)), nn.Conv1d(1, 2, 3), nn.Flatten(), nn.Linear(8, 3)
    ),
}
NOT_REPLAYED = {
    "branch": Branches,
    "counter": Counts,
    "python's generator": RarelyFlips,
    "numpy": ThroughNumpy,
    "mask": Masks,
    "hook": hooked,
    "batch norm": lambda: nn.Sequential(nn.BatchNorm1d(6), nn.Linear(6, 3)),
    "list of inputs": KeepsMeanOfInputs,
    "list of weights": KeepsSumOfWeights,
    "list of random numbers": KeepsRandomNumber,
    "list that seldom changes": KeepsRareCount,
    "split": SplitsByValue,
    "method of a part": CallsPart,
    "own activation": own_activation,
}


class Points(flame.Task):
    net: str = "own class"
    unlabelled: bool = False

    def model(self):
        return (REPLAYED | NOT_REPLAYED)[self.net]()

    def train(self):
        x = torch.randn(88, 6, generator=torch.Generator().manual_seed(1))
        y = x[:, :3].argmax(1)
        return x, y.where(x[:, 5] < 1, -100) if self.unlabelled else y

    def test(self):
        return torch.ones(4, 6), torch.arange(4) % 3


class OwnLoss(Points):
    def loss(self, outputs, y):
        return functional.cross_entropy(outputs, y, label_smoothing=0.1)


class Distances(Points):
    def loss(self, outputs, y):
        wanted = torch.eye(3).index_select(0, y)
        return (
            functional.mse_loss(outputs, wanted)
            + functional.smooth_l1_loss(outputs, wanted)
            + functional.cross_entropy(outputs, y)
            + functional.multilabel_margin_loss(outputs, wanted.long())
            + functional.huber_loss(outputs, wanted)
            + functional.soft_margin_loss(outputs, wanted)
            + functional.binary_cross_entropy(outputs.sigmoid(), wanted)
            + functional.binary_cross_entropy_with_logits(outputs, wanted)
        )


def condition_of(task, method, **settings):
    if isinstance(method, dict):
        method = {"type": "local_sgd", "batch_size": 4, "lr": 0.05} | method
    sizes = {"clients": 4, "buffer_size": 4, "concurrency": 4, "stop": {"rounds": 1}}
    return flame.Condition(task=task, method=method, **sizes, **settings)


def trained(monkeypatch, task, method, uses, **settings):
    """The results of two assignments of each client, and the number of replays."""
    monkeypatch.setattr(recorded_passes, "USES", uses)
    monkeypatch.setattr(sys, "gettrace", lambda: None)  # a coverage tool may be at work
    replays, run = [], recorded_passes.RecordedPass.run
    condition = condition_of(task, method, **settings)
    learner, results = open_learner(condition), []
    with monkeypatch.context() as patch:
        patch.setattr(
            recorded_passes.RecordedPass, "run", lambda *given: replays.append(1) or run(*given)
        )
        for seed, node in enumerate(condition.nodes):
            given = dict(learner.facts.init)
            first = learner.run(Work(node, 0, 0, seed, given))
            given["c"] = first.sent["delta"]
            results += [first, learner.run(Work(node, 1, 0, 9 + seed, given, first.kept))]
    return results, len(replays)


def assert_replayed_alike(monkeypatch, task, method):
    both = (trained(monkeypatch, task, method, uses, eval={"every": 0}) for uses in (0, 1))
    (usual, never), (fast, replays) = both
    assert never == 0
    assert replays > 10
    assert fast == usual


@pytest.mark.slow
@pytest.mark.parametrize("net", REPLAYED)
def test_a_replay_has_the_same_bits(net, monkeypatch):
    assert_replayed_alike(monkeypatch, Points(net=net), {})


@pytest.mark.slow
@pytest.mark.parametrize("task", [OwnLoss(), Points(unlabelled=True), OwnLoss(unlabelled=True)])
def test_so_it_has_with_other_losses(task, monkeypatch):
    assert_replayed_alike(monkeypatch, task, {})


@pytest.mark.slow
@pytest.mark.parametrize(
    "method",
    [
        *({"type": name} for name in ("fedprox", "scaffold", "feddyn", "ditto", "fedrep")),
        {"optimizer": {"type": "SGD", "momentum": 0.9, "weight_decay": 0.1}},
        {"optimizer": "Adam", "type": "fedprox"},
        {"max_grad_norm": 0.1},
    ],
    ids=str,
)
def test_so_it_has_with_other_steps(method, monkeypatch):
    assert_replayed_alike(monkeypatch, Points(), method)


@pytest.mark.slow
@pytest.mark.parametrize("net", NOT_REPLAYED)
def test_code_that_does_more_runs_in_every_step(net, monkeypatch):
    results, replays = trained(monkeypatch, Points(net=net), {}, 1)
    assert replays == 0
    assert results == trained(monkeypatch, Points(net=net), {}, 0)[0]


@pytest.mark.slow
@pytest.mark.filterwarnings("error:An output with one or more elements was resized")
def test_losses_that_reduce_in_their_kernel_give_no_warning(monkeypatch):
    assert_replayed_alike(monkeypatch, Distances(), {})


@pytest.mark.slow
def test_the_setting_turns_replays_off(monkeypatch):
    results, replays = trained(monkeypatch, Points(), {}, 1, replay_steps=False)
    assert replays == 0
    assert results == trained(monkeypatch, Points(), {}, 1)[0]


def run_with_wrong_replays(monkeypatch, runs, wrong):
    """wrong: the numbers of the replays that leave the gradient of the step before."""
    run = recorded_passes.RecordedPass.run

    def faulty(recorded, data):
        return [1.0] * len(data.rows) if recorded.replays in wrong else run(recorded, data)

    monkeypatch.setattr(sys, "gettrace", lambda: None)
    monkeypatch.setattr(recorded_passes.RecordedPass, "run", faulty)
    condition = condition_of(Points(), {"epochs": 3})
    return flame.run(condition, flame.World(blobs="0"), runs=runs)


def test_a_replay_that_goes_wrong_later_ends_the_run(monkeypatch, tmp_path):
    run = run_with_wrong_replays(monkeypatch, tmp_path, range(20, 100))
    assert run.verdict != "COMPLETED"
    assert "replay_steps: false" in run.reason


@pytest.mark.slow
def test_computing_again_finds_a_wrong_step_between_the_checks(monkeypatch, tmp_path):
    run = run_with_wrong_replays(monkeypatch, tmp_path, [20])
    assert run.verdict == "COMPLETED"
    assert "now has other bits" in replay(run.path)[0].skipped


@pytest.mark.slow
def test_a_model_that_diverges_is_no_wrong_replay(monkeypatch):
    results, replays = trained(monkeypatch, Points(), {"lr": 1e6, "epochs": 4}, 1)
    assert replays > 100
    assert np.isnan(vector(results[0].sent["delta"])).any()


@pytest.mark.slow
def test_what_a_users_method_changes_in_the_model_takes_effect(monkeypatch):
    task, method = Points(net="tempered"), Annealing(batch_size=4)
    usual, fast = (trained(monkeypatch, task, method, uses)[0] for uses in (0, 1))
    assert fast == usual


@pytest.mark.slow
def test_a_recording_with_other_bits_is_not_used(monkeypatch):
    usual, _ = trained(monkeypatch, Points(), {}, 0)
    calls = Recording.calls
    monkeypatch.setattr(Recording, "calls", lambda recording: calls(recording)[1:])
    results, replays = trained(monkeypatch, Points(), {}, 1)
    assert (results, replays) == (usual, 1)  # only its check


def test_parameters_that_share_a_gradient_take_the_same_step(monkeypatch):
    [result, *_], _ = trained(monkeypatch, Points(net="shared gradient"), {}, 0)
    one, two = vector(result.sent["delta"])[:6].reshape(2, 3)
    assert one.any()
    assert one.tolist() == two.tolist()
