"""Mistakes are found before the run, and settings without a meaning are refused by name."""

import numpy as np
import pytest
import torch

import flame
from flame.errors import ConfigError
from flame.tasks.task import TaskWarning
from tests.methods.algorithm.small import Small, condition, weights

PRIVATE = {
    "aggregate": {"type": "dp", "norm": 1.0, "noise_multiplier": 0.1},
    "select": {"type": "poisson", "rate": 1.0},
}


class Wrong(flame.Algorithm):
    how: str

    def send(self, server, client):
        match self.how:
            case "changes weights in send":
                server.weights["0.bias"] += 1
            case "changes state in send":
                server.state["count"] = torch.ones(1)
            case "draws in send":
                torch.rand(1)
            case "computes in send":
                server.model()
            case "sends a list":
                return [1.0]
            case "sends halves":
                return {"a": torch.ones(1).half()}
        return server.weights

    def fit(self, client):
        reply = super().fit(client)
        match self.how:
            case "unseeded":
                reply["noise"] = np.random.default_rng().normal(size=2)
            case "loads a part":
                client.load({"0.bias": torch.ones(3)})
            case "unequal shapes":
                reply["list"] = torch.ones(client.number + 1)
        return reply

    def combine(self, server, replies):
        match self.how:
            case "typo":
                replies[0].sample  # noqa: B018
            case "returns":
                return server.mean(replies)
            case "loses a weight":
                server.weights = {"0.bias": replies[0]["0.bias"]}
            case "adds a weight":
                server.weights["other"] = torch.ones(1)
            case "takes the first":
                server.weights = replies[0]
            case "scales by a loss":
                for name, change in server.mean_change(replies).items():
                    server.weights[name] += change * replies[0].loss
            case "averages twice":
                server.mean_change(replies)
                server.mean_change(replies)
            case _:
                server.weights = server.mean(replies)
        return None


class Numbers(flame.Algorithm):
    """No weight travels, and none changes."""

    def send(self, server, client):
        return {"count": 1001.0}

    def fit(self, client):
        super().fit(client)
        return {"count": client.received["count"]}

    def combine(self, server, replies):
        server.state = server.mean(replies)


@pytest.mark.slow_except("averages twice-settings17-averages twice")
@pytest.mark.parametrize(
    ("how", "settings", "said"),
    [
        ("changes weights in send", {}, "`send` changes `server.weights`"),
        ("changes state in send", {}, "`send` changes `server.state`"),
        ("draws in send", {}, "generator=server.generator"),
        ("computes in send", {}, "`send` can't use `server.model`"),
        ("sends a list", {}, "the result of `send` is a `list`"),
        ("sends halves", {}, "has the dtype torch.float16"),
        ("unseeded", {}, "computed twice, the uploaded `noise` differs"),
        ("loads a part", {}, r"`0.bias` in the shape \[3\]"),
        ("unequal shapes", {}, r"`list` in the shapes \[1\] and \[2\]"),
        ("typo", {}, r"(?s)`combine` of .* fix line \d+ of `test_mistakes.py`"),
        ("returns", {}, "returns a value, which would be ignored"),
        ("loses a weight", {}, "`server.weights` has lost `0.weight`"),
        ("adds a weight", {}, "keep other tensors in `server.state`"),
        ("takes the first", {"aggregate": "median"}, "`aggregate: median` has no effect"),
        ("takes the first", {"rate": "fedbuff"}, "`rate: fedbuff` has no effect"),
        ("takes the first", PRIVATE, "reads a single reply, which `aggregate: dp` doesn't protect"),
        ("scales by a loss", PRIVATE, "reads the loss of a client"),
        ("averages twice", PRIVATE, "averages twice"),
        ("averages weights", PRIVATE, "`aggregate: dp` bounds changes"),
    ],
)
def test_a_mistake_is_refused_with_its_remedy(how, settings, said, tmp_path):
    with pytest.raises(ConfigError, match=said):
        flame.run(condition(Wrong(how=how), **settings))
    assert not (tmp_path / "runs").exists()


@pytest.mark.slow_except(
    "settings1-`payload.up: int8`",
    "settings2-`payload.down: delta`",
    "settings5-`commit: variance`",
)
@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ({"server_opt": {"type": "adam", "lr": 0.1}}, "`server_opt: adam`"),
        ({"payload": {"up": "int8"}}, "`payload.up: int8`"),
        ({"payload": {"down": "delta"}}, "`payload.down: delta`"),
        ({"payload": {"wire_dtype": "bf16"}}, "`payload.wire_dtype: bf16`"),
        ({"rate": "grad_aware"}, "`rate: grad_aware`"),
        ({"commit": [{"type": "variance", "threshold": 0.1}]}, "`commit: variance`"),
    ],
)
def test_a_setting_for_whole_models_is_refused_where_none_travels(settings, named):
    with pytest.raises(ConfigError, match=named):
        flame.run(condition(Numbers(), **settings))


def test_a_curve_of_the_untrained_model_gets_a_warning():
    with pytest.warns(TaskWarning, match="scores the untrained model"):
        run = flame.run(condition(Numbers()))
    assert run.server_state()["count"] == 1001.0


@pytest.mark.slow
def test_privacy_applies_to_the_defaults():
    run = flame.run(condition(flame.Algorithm(), **PRIVATE))
    reference = flame.run(condition(flame.FedAvg(shares="uniform"), **PRIVATE))
    torch.testing.assert_close(weights(run), weights(reference), rtol=0, atol=1e-6)
    assert run.frame("agg_round")["epsilon"].equals(reference.frame("agg_round")["epsilon"])


class Meddles(flame.Algorithm):
    """Client 0 changes the module in one way, and every client says what it found."""

    how: str

    def fit(self, client):
        model = client.model
        probe = torch.ones(1, 8)
        found = model[:3](probe).sum()
        gradient = torch.autograd.grad(model(probe).sum(), model[3].bias)[0].sum()
        client.log(found=found, gradient=gradient, marked=hasattr(model, "mark"))
        match self.how if client.number == 0 else None:
            case "frozen weight":
                model[0].bias.data += 1
            case "new frozen tensor":
                model[0].bias.data = torch.ones(16)
            case "forward hook":
                model[0].register_forward_hook(lambda layer, x, out: out * 2)
            case "gradient mask":
                model[3].bias.register_hook(torch.zeros_like)
            case "layer":
                model[2] = torch.nn.Tanh()
            case "attribute":
                model.mark = True
        return super().fit(client)


@pytest.mark.slow
@pytest.mark.warns("sets `client.model.mark`", how="attribute")
@pytest.mark.parametrize(
    "how",
    ["frozen weight", "new frozen tensor", "forward hook", "gradient mask", "layer", "attribute"],
)
def test_what_one_client_does_to_the_module_reaches_no_other(how):
    run = flame.run(condition(Meddles(how=how), 2, task=Small(frozen=True)))
    assert run.frame("trainer_round")["metrics"].n_unique() == 1


class Masked(torch.nn.Linear):
    def __init__(self):
        super().__init__(8, 4)
        self.mask, self.shifts = torch.ones(8), []

    def forward(self, x):
        return super().forward(x * self.mask + sum(self.shifts))


class WithMask(Small):
    def model(self):
        return Masked()


class Prunes(flame.Algorithm):
    def fit(self, client):
        model = client.model
        client.log(mask=model.mask.sum(), shifts=len(model.shifts))
        if client.number == 1:
            model.mask[:4] = 0
            model.shifts.append(1.0)
        return super().fit(client)


@pytest.mark.slow
def test_a_mask_that_one_client_changes_in_place_reaches_no_other():
    found = flame.run(condition(Prunes(), 2, task=WithMask())).frame("trainer_round")["metrics"]
    assert found.n_unique() == 1


class Biases(flame.Algorithm):
    """Clients add `step` to the last bias, and the server keeps only the noise of their mean."""

    step: float

    def fit(self, client):
        super().fit(client)
        return {"3.bias": client.received["3.bias"] + self.step}

    def combine(self, server, replies):
        server.weights["3.bias"] = server.mean_change(replies)["3.bias"] - self.step


@pytest.mark.slow
def test_secret_noise_depends_on_replies_that_are_a_part_of_the_model(tmp_path):
    (tmp_path / "key").write_bytes(bytes(range(32)))
    private = {"type": "dp", "secret_file": str(tmp_path / "key")}
    runs = [flame.run(condition(Biases(step=step), 1, aggregate=private)) for step in (0.1, 0.2)]
    first, second = (run.model()[3].bias for run in runs)
    assert not torch.allclose(first, second, atol=1e-3)


def test_a_change_of_large_frozen_weights_is_refused(monkeypatch):
    monkeypatch.setattr("flame.tasks.pytorch.module_reset.COPIED_BYTES", 0)
    with pytest.raises(ConfigError, match=r"changes the frozen weight `0\.bias`"):
        flame.run(condition(Meddles(how="frozen weight"), task=Small(frozen=True)))


class FailsLater(flame.Algorithm):
    where: str

    def send(self, server, client):
        assert (self.where, server.version) != ("send", 2)
        return server.weights

    def combine(self, server, replies):
        assert (self.where, server.version) != ("combine", 2)


@pytest.mark.slow
@pytest.mark.parametrize("where", ["send", "combine"])
def test_an_error_in_a_later_round_shows_its_line(where, caplog):
    run = flame.run(condition(FailsLater(where=where)))
    assert run.verdict == "CRASH"
    assert run.reason in caplog.text
    assert f'of `test_mistakes.py`: assert (self.where, server.version) != ("{where}"' in run.reason
