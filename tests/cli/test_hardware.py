"""`flame hardware`."""

from itertools import islice

import psutil
import pytest
import yaml
from torch import nn
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.config.fleet.device_files import read_group
from flame.counting import benchmark, benchmark_models
from flame.hardware.counts import Counts
from tests.counting.small import TwoLayers, condition, device_file


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", "200")


def typed(command, exit_code=0):
    done = CliRunner().invoke(app, command.split(), catch_exceptions=False)
    assert done.exit_code == exit_code, done.output
    return " ".join(done.output.split())


def test_prices_of_a_run_set(tmp_path):
    small = device_file(tmp_path, "small", memory_gb=1e-6)
    run_set = {"baselines": ["fedavg", "fwdllm", "fedadam"], "seeds": [1], "stop": {"rounds": 1}}
    run_set |= {"task": "tests.counting.small:TwoLayers", "clients": 4, "buffer_size": 2}
    run_set["override"] = {name: {"method": {"epochs": 2}} for name in ("fedavg", "fedadam")}
    (tmp_path / "experiments.yaml").write_text(yaml.safe_dump({"run_sets": {"own": run_set}}))
    said = typed(f"hardware price own --hardware {device_file(tmp_path)},{small}")
    assert "board 40 ms 0 s" in said  # two epochs of 25 samples at 800 FLOPs
    assert "0.2 J 780 B 780 B" in said
    assert "fedavg, fedadam device" in said
    assert said.count("too large") == 2
    assert "no `hardware`" in typed("hardware price own", exit_code=2)


class Billion(TwoLayers):
    def model(self):
        wide = [nn.Linear(10_000, 10_000, bias=False) for _ in range(10)]
        return nn.Sequential(nn.Linear(8, 10_000), *wide, nn.Linear(10_000, 3))


@pytest.mark.slow
def test_a_billion_parameters_are_priced_without_their_memory(monkeypatch):
    process, sizes = psutil.Process(), []
    step = nn.Linear.forward

    def watched(layer, x):
        sizes.append(process.memory_info().rss)
        return step(layer, x)

    monkeypatch.setattr(nn.Linear, "forward", watched)
    before = process.memory_info().rss
    made = condition(flame.FedAvg(optimizer="Adam"), Billion(), hardware="raspberry_pi_5")
    (row,) = flame.price(made).to_dicts()
    assert row["flops"] == pytest.approx(25 * 6e9, rel=1e-3)
    assert 16e9 < row["peak_bytes"] < 18e9  # weights, gradients, and Adam's two moments
    assert not row["fits"]
    assert max(sizes) - before < 1e9


def test_measuring_writes_a_device_that_gives_the_times(monkeypatch):
    """A clock that runs by a made-up price stands in for this machine."""
    few = [*islice(benchmark_models.benchmark_models(), 4)]
    monkeypatch.setattr(benchmark, "benchmark_models", lambda: few)
    monkeypatch.setattr(benchmark, "seconds_of", lambda step: benchmark.counts_of(step).flops / 1e8)
    assert "The 8 steps" in typed("hardware measure here.yaml --threads 1 --memory-gb 2")
    (device,) = read_group("here.yaml")
    assert device.seconds(Counts({"product.flops": 1e8})) == pytest.approx(1, rel=0.3)
    assert (device.memory_gb, device.watts) == (2, None)
    assert "--force" in typed("hardware measure here.yaml", exit_code=2)
    assert "measured with torch" in typed("hardware show here.yaml")


def test_a_device_from_published_times(tmp_path):
    def step(width, **more):
        return {"arguments": {"in_features": width, "out_features": 1000}, **more}

    steps = [step(1000, seconds=4.0), step(2000, seconds=4.0, input=[500, 2000], trains=["w*"])]
    defaults = {"model": "torch.nn:Linear", "input": [1000, 1000]}
    file = {"source": "a table", "defaults": defaults, "steps": steps}
    (tmp_path / "steps.yaml").write_text(yaml.safe_dump(file))
    assert "by a factor of 1.0" in typed("hardware fit steps.yaml theirs.yaml")
    assert read_group("theirs.yaml")[0].sources == {"prices": "fitted to a table"}
    steps[0]["trains"] = ["head.*"]
    (tmp_path / "steps.yaml").write_text(yaml.safe_dump(file))
    assert "matches no weight" in typed("hardware fit steps.yaml other.yaml", exit_code=2)
