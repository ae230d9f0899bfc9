"""No built-in method leaves copies of the model to the garbage collector, which seldom runs."""

import gc

import numpy as np
import pytest
import torch
from torch import nn

import flame
from flame.core.tensor import Tensor
from flame.launch.progress_ui import Ui
from flame.launch.run import RunJob
from flame.methods import BUILT_IN


class Normed(flame.Task):
    def model(self):
        return nn.Sequential(nn.Linear(8, 40), nn.LayerNorm(40), nn.Linear(40, 3))

    def train(self):
        x = torch.randn(96, 8, generator=torch.Generator().manual_seed(0))
        return x, x[:, :3].argmax(1)

    def test(self):
        return torch.ones(3, 8), torch.arange(3)


class Collector(Ui):
    """Switches the collector off after the first round, and looks at what it would have freed."""

    def __init__(self):
        self.rounds, self.garbage = 0, None

    def closed(self, *_):
        self.rounds += 1
        if self.rounds == 1:
            gc.collect()
            gc.disable()
        if self.rounds == 4:
            gc.set_debug(gc.DEBUG_SAVEALL)
            gc.collect()
            self.garbage = [*gc.garbage, *gc.get_referents(*gc.garbage)]


@pytest.fixture
def collector():
    yield Collector()
    gc.set_debug(0)
    gc.garbage.clear()
    gc.enable()


METHODS = [{"type": name} for name in sorted(BUILT_IN.keys() - {"algorithm"})]
OPTIMIZERS = ["Adam", {"type": "SGD", "momentum": 0.9}]


@pytest.mark.slow
@pytest.mark.parametrize(
    "method", [*METHODS, *({"type": "fedprox", "optimizer": each} for each in OPTIMIZERS)], ids=str
)
@pytest.mark.warns("runs synchronous rounds", method={"type": "fedasync"})
@pytest.mark.warns("here it waits for a round", method={"type": "fedasync"})
@pytest.mark.warns("is FedAvg when", method={"type": "fednova"})
def test_memory_is_freed_without_the_collector(method, collector, tmp_path):
    sizes = (
        {}
        if method["type"] == "centralized"
        else {"clients": 4, "buffer_size": 4, "concurrency": 4}
    )
    scoring = {"held_out": 0.2}
    condition = flame.Condition(
        task=Normed(), method=method, **sizes, eval=scoring, stop={"cycles": 5}
    )
    assert RunJob(condition, runs=tmp_path).make(collector).verdict == "COMPLETED"
    arrays = (torch.Tensor, np.ndarray, Tensor)
    assert [type(each) for each in collector.garbage if issubclass(type(each), arrays)] == []
