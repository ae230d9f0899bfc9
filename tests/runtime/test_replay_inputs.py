"""`flame replay` finds a changed input, and doesn't take other rounding for one."""

import pytest
import torch
from torch import nn
from typer.testing import CliRunner

import flame
from flame.cli.entry import app
from flame.store.flame_code import CodeEdits

pytestmark = pytest.mark.slow
RESULTS = "flame.runtime.replay.recorded_results"


class Pictures(flame.Task):
    def model(self):
        layers = nn.Conv2d(1, 8, 3), nn.ReLU(), nn.MaxPool2d(2), nn.Flatten(), nn.Linear(72, 2)
        return nn.Sequential(*layers)

    def train(self):
        return torch.randn(40, 1, 8, 8), torch.arange(40) % 2

    def test(self):
        return torch.rand(8, 1, 8, 8), torch.arange(8) % 2


class Scaled(flame.Algorithm):
    file: str

    def fit(self, client):
        with open(self.file + ".unseen") as file:
            scale = float(file.read())
        for x, y in client.batches():
            client.step(scale * client.loss(client.model(x), y))


def replayed(run):
    done = CliRunner().invoke(app, ["replay", str(run.path)])
    return done.exit_code, " ".join(done.output.split())


@pytest.fixture
def changed(request, tmp_path):
    (scale := tmp_path / "scale.unseen").write_text("1")
    method, kernels = Scaled(file=str(tmp_path / "scale")), getattr(request, "param", "plain")
    asked = flame.Condition(
        task=Pictures(), method=method, clients=2, kernels=kernels, stop={"rounds": 1}
    )
    run = flame.run(asked, flame.World(pool=0, blobs="all"), runs=tmp_path)
    assert replayed(run)[1].endswith("and are identical")
    scale.write_text("2")
    return run


@pytest.mark.parametrize("changed", ["plain", "fused"], indirect=True)
def test_a_changed_input_fails_under_any_kernels(changed):
    code, said = replayed(changed)
    assert (code, "an input of `fit`" in said) == (1, True)


@pytest.mark.parametrize(
    ("name", "here", "cause"),
    [
        ("flame_edits", CodeEdits(("0.13.0",)), "that of flame 0.13.0"),
        ("describe_host", {"processor": "another"}, "against another"),
        ("kernels", "other routines", "against other routines"),
    ],
)
def test_other_rounding_is_named_and_not_called_identical(changed, monkeypatch, name, here, cause):
    monkeypatch.setattr(f"{RESULTS}.{name}", lambda _: here)
    code, said = replayed(changed)
    assert (code, "have other bits; it isn't checked" in said, cause in said) == (0, True, True)
