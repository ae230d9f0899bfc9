"""The steps that spare the import of torch's compiler."""

import pytest
import torch

import flame
from flame.methods.steps.torch_optimizers import BareSgd
from tests.methods.algorithm.small import condition, weights


@pytest.mark.parametrize("dtype", [torch.float32, torch.float64, torch.bfloat16], ids=str)
@pytest.mark.parametrize("options", [{"momentum": 0.9}, {"momentum": 0.3, "weight_decay": 0.1}])
def test_it_has_the_bits_of_torch(dtype, options):
    def trained(kind):
        start, *slopes = torch.randn(5, 99, dtype=dtype, generator=torch.Generator().manual_seed(0))
        optimizer = kind([start], 0.1, **options)
        for start.grad in (None, *slopes):
            optimizer.step()
        return start

    assert torch.equal(trained(BareSgd), trained(torch.optim.SGD))


class AskingAt(flame.Algorithm):
    at: int

    def fit(self, client):
        for step, (x, y) in enumerate(client.batches()):
            if step == self.at:
                client.optimizer.zero_grad()
            client.step(2 * client.loss(client.model(x), y))


def test_an_optimizer_that_is_asked_for_late_has_the_momentum_so_far(tmp_path):
    training = {"steps": 4, "optimizer": {"type": "SGD", "momentum": 0.9}}
    runs = [flame.run(condition(AskingAt(at=at, **training), 1), runs=tmp_path) for at in (0, 2)]
    assert torch.equal(*map(weights, runs))
