"""Steps without `torch.optim.SGD` have its bits."""

import copy

import pytest
import torch

from flame.methods.steps.sgd_steps import MomentumSteps


@pytest.mark.parametrize("options", [{"momentum": 0.9}, {"momentum": 0.5, "weight_decay": 0.01}])
def test_momentum_steps_equal_those_of_torch(options):
    """Also for a tensor that has gaps in its memory, and for one that often has no gradient."""
    generator = torch.Generator().manual_seed(0)
    ours = [torch.randn(shape, generator=generator) for shape in [(3,), (70, 33), (5, 9), (40,)]]
    ours[2] = ours[2].T
    theirs = copy.deepcopy(ours)
    steps = MomentumSteps(ours, 0.1, **options)
    optimizer = torch.optim.SGD(theirs, lr=0.1, **options)
    for step in range(5):
        for own, other in zip(ours, theirs, strict=True):
            own.grad = torch.randn(own.shape, generator=generator)
            other.grad = own.grad.clone()
        if step % 2 == 0:
            ours[3].grad = theirs[3].grad = None
        steps.step()
        optimizer.step()
        assert all(map(torch.equal, ours, theirs))
