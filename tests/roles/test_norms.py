"""The norms of steps and of the model, their stop rule, and momentum under a trust ratio."""

from copy import deepcopy

import pytest
import torch
from torch import nn
from torch.nn.utils import parameters_to_vector

import flame
from flame.analysis.saved_curves import curve_text, read_learning
from flame.errors import ConfigError
from flame.store.curve_file import CurveFile
from flame.store.rundir import RunDir

DRAW = torch.Generator().manual_seed(0)
X, Y = torch.randn(24, 5, generator=DRAW), torch.randint(3, (24,), generator=DRAW)
FORWARD = {"method": "forward_gradient", "commit": ["agg_goal"]}
SIZES = {"clients": 3, "buffer_size": 3, "concurrency": 3}


class Line(flame.Task):
    def model(self):
        model = nn.Linear(5, 3)
        model.weight.data, model.bias.data = X[:3].clone(), X[3, :3].clone()
        return model

    def train(self):
        return X, Y

    def test(self):
        return X + 1, Y


class Plain(flame.Algorithm):
    pass


def run(runs, commits, **fields):
    stop = {"rounds": commits} | fields.pop("stop", {})
    return flame.run(flame.Condition(**SIZES | fields, stop=stop), runs=runs)


def weights(model):
    return parameters_to_vector(model.parameters()).detach().double()


@pytest.mark.slow
@pytest.mark.parametrize(
    "fields",
    [
        {"method": "forward_gradient", "commit": [{"type": "cap", "max": 2}]},
        {"baseline": "fedadam", "record_norms": True},
        pytest.param({"method": Plain(), "record_norms": True}, marks=pytest.mark.slow),
    ],
    ids=["forward", "asked", "algorithm"],
)
def test_the_norms_are_those_of_the_saved_weights(fields, tmp_path):
    shorter, longer = (run(tmp_path, commits, task=Line(), **fields) for commits in (2, 3))
    before, after = weights(shorter.model()), weights(longer.model())
    last = longer.curve().row(-1, named=True)
    assert last["model_norm"] == pytest.approx(float(after.norm()), rel=1e-14)
    assert last["step_norm"] == pytest.approx(float((after - before).norm()), rel=1e-14)
    closes = longer.frame("agg_round")
    assert closes["step_norm"].is_not_null().to_list() == closes["committed"].to_list()


@pytest.mark.slow
def test_other_methods_record_none_unless_asked(tmp_path):
    done = run(tmp_path, 2, baseline="fedavg")
    assert not done.frame("agg_round")["model_norm"].count()
    assert not {"model_norm", "step_norm"} & {*done.curve().columns}


@pytest.mark.slow
@pytest.mark.parametrize("momentum", [0.0, 0.9])
def test_under_a_trust_ratio_the_step_is_that_share_of_the_norm_before(momentum, tmp_path):
    rule = {"type": "trust_ratio", "rho": 0.1, "schedule": "inverse", "over": 2}
    fields = FORWARD | {"server_opt": rule | {"momentum": momentum}}
    curve = run(tmp_path, 4, task=Line(), **fields).curve()
    shares = curve["step_norm"] / curve["model_norm"].shift(1)
    assert shares[1:].to_list() == pytest.approx([0.1 / 1.5, 0.1 / 2, 0.1 / 2.5], rel=1e-5)


@pytest.mark.slow
def test_momentum_under_a_trust_ratio_equals_a_plain_loop(tmp_path):
    rule = {"type": "trust_ratio", "rho": 0.1, "momentum": 0.8}
    done = run(tmp_path, 6, task=Line(), baseline="fedsgd", server_opt=rule)
    model = Line().model()
    optimizer = torch.optim.SGD(model.parameters(), lr=1.0, momentum=0.8)
    for _ in range(6):
        before = deepcopy(model)
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(X), Y).backward()
        optimizer.step()
        step = weights(model) - weights(before)
        moved = weights(before) + 0.1 * weights(before).norm() * step / step.norm()
        nn.utils.vector_to_parameters(moved.float(), model.parameters())
    torch.testing.assert_close(weights(done.model()), weights(model), rtol=0, atol=1e-5)


def test_clients_cannot_repeat_steps_with_momentum():
    with pytest.raises(ConfigError, match="`trust_ratio` without `momentum`"):
        flame.Condition(baseline="scalars", server_opt={"momentum": 0.9}, stop={"rounds": 1})


@pytest.mark.slow
def test_a_run_stops_at_the_first_commit_whose_norm_has_grown_by_the_factor(tmp_path):
    rule = {"type": "trust_ratio", "rho": 0.5}
    stop = {"norm_growth": 1.5}
    done = run(tmp_path, 50, task=Line(), **FORWARD, server_opt=rule, stop=stop)
    first = float(weights(Line().model()).norm())
    *earlier, last = done.curve()["model_norm"]
    assert max(earlier) < 1.5 * first <= last
    assert (done.verdict, done.reason) == (
        "COMPLETED",
        f"the norm of the weights grew from {first:.4g} to {last:.4g}",
    )


@pytest.mark.slow
def test_growth_from_zero_counts_from_the_first_commit_and_misses_a_target(tmp_path):
    stop = {"norm_growth": 2, "target": {"at_least": 1.0}}
    done = run(tmp_path, 50, baseline="fedavg", stop=stop)
    norms = done.curve()["model_norm"]
    assert norms[-2] < 2 * norms[0] <= norms[-1]
    assert done.verdict == "DID_NOT_CONVERGE"


@pytest.mark.slow
def test_a_curve_file_has_all_digits_of_the_norms(tmp_path):
    done = run(tmp_path, 2, commit=["agg_goal"], eval={"initial": True})
    file = tmp_path / "saved.curve.json"
    file.write_text(curve_text(RunDir(done.path)))
    norms = read_learning(CurveFile(file)).curve["model_norm"].to_list()
    assert norms == [None, *done.frame("agg_round")["model_norm"]]
