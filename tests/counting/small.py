"""Tasks whose work can be counted by hand, and a device with round prices."""

import torch
import yaml
from torch import nn
from torch.nn.utils.rnn import pad_sequence

import flame
from flame.fleet.work_durations import Workloads
from flame.launch.preflight.preparation import prepare

FIRST, SECOND = 2 * 8 * 16, 2 * 16 * 3
"""FLOPs of the two layers of `TwoLayers`, for one sample."""
FORWARD = FIRST + SECOND
GRADIENT = 2 * FIRST + 3 * SECOND
"""The first layer's input needs no gradient."""
WEIGHT_BYTES = 4 * (9 * 16 + 17 * 3)
WATTS = {"computing": 5.0, "sending": 3.0, "receiving": 2.0, "waiting": 0.5}


class TwoLayers(flame.Task):
    sizes: tuple[int, ...] = (25, 25, 25, 25)

    def model(self):
        return nn.Sequential(nn.Linear(8, 16), nn.ReLU(), nn.Linear(16, 3))

    def train(self):
        x = torch.randn(sum(self.sizes), 8)
        return x, x[:, :3].argmax(1)

    def test(self):
        x = torch.randn(500, 8)[-30:] + 0.01
        return x, x[:, :3].argmax(1)

    def clients(self, count):
        return torch.arange(sum(self.sizes)).split([*self.sizes])


class Attending(nn.Module):
    def __init__(self):
        super().__init__()
        self.words, self.head = nn.Embedding(9, 8), nn.Linear(8, 2)
        self.attention = nn.MultiheadAttention(8, 2, batch_first=True)

    def forward(self, x):
        x = self.words(x)
        return self.head(self.attention(x, x, x, need_weights=False)[0].mean(1))


class Sentences(flame.Task):
    """Client c has 12 sentences of 4 (c + 1) words, or with `mixed` of up to so many."""

    mixed: bool = False

    def model(self):
        return Attending()

    def client_train(self, client):
        longest = 4 * (client + 1)
        lengths = [1 + row % longest if self.mixed else longest for row in range(12)]
        return [(torch.randint(1, 9, (length,)), row % 2) for row, length in enumerate(lengths)]

    def test(self):
        return [(torch.full((5,), row), row % 2) for row in range(1, 9)]

    def collate(self, samples):
        words, labels = zip(*samples, strict=True)
        return pad_sequence([*words], batch_first=True), torch.tensor(labels)


def sentence_flops(length):
    """Of a step of `Attending` on one sentence."""
    return 3 * (2 * length * 4 * 8 * 8 + 4 * length * length * 8 + 2 * 8 * 2)


def device_file(folder, name="board", **fields):
    """A device that does a million FLOPs a second, and takes no time for anything else."""
    usual = {"prices": {"all": {"gflop_s": 1e-3, "gb_s": 1e12}}, "watts": WATTS}
    path = folder / f"{name}.yaml"
    path.write_text(yaml.safe_dump(usual | fields))
    return str(path)


def condition(method="local_sgd", task=None, **changes):
    usual = {"clients": 4, "buffer_size": 4, "concurrency": 4, "stop": {"rounds": 2}}
    usual["count_work"] = "hardware" not in changes
    if "network" not in changes:
        usual["network"] = {}
    return flame.Condition(task=task or TwoLayers(), method=method, **usual | changes)


def opened(condition):
    with prepare(condition, flame.World()) as prepared:
        prepared.try_out()
        return prepared.learner


def warnings_of(condition):
    with prepare(condition, flame.World()) as prepared:
        prepared.try_out()
        return [*map(str, prepared.warnings)]


def counts_of(condition, client=0):
    """Return the counts of a client's usual assignment."""
    facts, node = opened(condition).facts, condition.nodes[client]
    return Workloads(condition, facts.work).counts(node, facts.samples[node])
