"""No default changes unnoticed, and a changed one never lets a run stand for another."""

import numpy as np
import pytest

import flame
from flame.errors import ConfigError
from flame.methods.local_sgd import LocalSgd
from flame.policies.server_opt.trust_ratio import TrustRatio
from tests.releases.defaults import listed, todays

HOW = (
    "For a line `lacking`, put the listed value into `FIRST_DEFAULTS` of"
    " flame/migrations/added_settings.py."
    " Then write the upgrade step, and run `python -m tests.releases.defaults`."
)


def each_value(lines):
    return {(key, name): value for key, values in lines.items() for name, value in values.items()}


def test_the_list_has_todays_defaults():
    assert each_value(todays()) == each_value(listed()), HOW


class ClipsItself(LocalSgd):
    max_grad_norm: float | None = 1.0

    def train(self, task, given):
        assert self.max_grad_norm
        return super().train(task, given)


class ClipsInAHelper(LocalSgd):
    max_grad_norm: float | None = 1.0

    @np.errstate(divide="ignore")  # as with `torch.no_grad()`
    def _factors(self, norms):
        return (min(1, self.max_grad_norm / norm) for norm in norms)


class AlwaysClipped(LocalSgd):
    max_grad_norm: float | None = 0.01


class KeepsItsOwnMomentum(TrustRatio):
    momentum: float = 0.9

    def step(self, theta, aggregate, view, state):
        return super().step(theta, (1 - self.momentum) * aggregate, view, state)


def loss(**settings):
    return flame.run(flame.Condition(stop={"rounds": 2}, **settings)).curve()["loss"][-1]


@pytest.mark.slow
def test_no_subclass_gets_a_setting_twice(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for kind in (ClipsItself, ClipsInAHelper):
        with pytest.raises(ConfigError, match="declares and reads `max_grad_norm`"):
            loss(baseline="fedavg", method=kind(lr=0.1))
    with pytest.raises(ConfigError, match="declares and reads `momentum`"):
        loss(baseline="fedavg", server_opt=KeepsItsOwnMomentum())
    clipped = loss(baseline="fedavg", method=LocalSgd(lr=0.1, epochs=1, max_grad_norm=0.01))
    assert loss(baseline="fedavg", method=AlwaysClipped(lr=0.1, epochs=1)) == clipped
