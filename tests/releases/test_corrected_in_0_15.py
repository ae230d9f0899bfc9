"""Runs of 0.14 whose scores or times other people's models and traces had made wrong."""

import pytest
import torch
from torch import nn

import flame
from flame.store.rundir import RunDir
from tests.counting.small import condition as counted
from tests.parity.edits import Edit
from tests.releases.rewritten import Line, condition, of_release

pytestmark = pytest.mark.slow


def corrections(made, folder):
    run = flame.run(made, runs=folder)
    assert not RunDir(run.path).corrections
    return RunDir(of_release(run, "0.14.0", ["checked_by"])).corrections


class Signs(Line):
    has_sigmoid: bool
    depth: int

    def model(self):
        layers = (nn.Linear(1, 1) for _ in range(self.depth))
        return nn.Sequential(*layers, *[nn.Sigmoid()] * self.has_sigmoid)

    def train(self):
        return (x := torch.linspace(-1, 1, 20)[:, None]), (x > 0).long()

    def test(self):
        return (x := torch.tensor([[-0.11], [0.52]])), (x > 0).long()

    def loss(self, outputs, y):
        return nn.functional.binary_cross_entropy_with_logits(outputs, y.float())


@pytest.mark.warns("second softmax or sigmoid", has_sigmoid=True)
@pytest.mark.parametrize(
    ("has_sigmoid", "depth", "rules"),
    [(True, 4, {"logit_threshold"}), (True, 3, set()), (False, 4, set())],
)
def test_a_logit_that_was_called_a_probability(tmp_path, has_sigmoid, depth, rules):
    task = Signs(has_sigmoid=has_sigmoid, depth=depth)
    assert corrections(condition(task=task), tmp_path) == rules


class Named(Line):
    layer: str

    def model(self):
        inner = nn.Sequential()
        inner.add_module(self.layer, nn.Linear(1, 1))
        return nn.Sequential(inner)


@pytest.mark.parametrize(("layer", "rules"), [("lora_E", {"adalora_terms"}), ("lora_A", set())])
def test_weights_of_adalora(tmp_path, layer, rules):
    assert corrections(condition(task=Named(layer=layer)), tmp_path) == rules


@pytest.mark.parametrize("way", ["down", "up"])
@pytest.mark.parametrize(
    ("trace", "server_mbit", "rules"),
    [
        ("0 1e-6\n30 1\n999 1\n", 1, {"uneven_traces"}),
        ("0 1e-6\n30 1\n999 1\n", 100, set()),  # the clients can't fill the server's link
        ("0 1\n900 1e-6\n999 1\n", 1, set()),  # no transfer meets the slow part
        ("0 0.5\n1 1\n9 1\n", 1, set()),
        ("1\n2\n3\n", 1, set()),
    ],
)
def test_an_uneven_trace_under_a_limit_of_the_server(tmp_path, way, trace, server_mbit, rules):
    (file := tmp_path / "trace.txt").write_text(trace)
    network = {f"{way}_trace": str(file), f"server_{way}_mbit": server_mbit}
    assert corrections(condition(network=network), tmp_path) == rules


class Personal(flame.Algorithm):
    personal = True


class Shared(flame.Algorithm):
    pass


class OwnDitto(flame.Ditto):
    pass


def test_a_subclass_of_a_built_in_method_was_never_charged_for_it(tmp_path):
    assert not corrections(counted(OwnDitto(steps=1), eval={"held_out": 0.25}), tmp_path)


@pytest.mark.filterwarnings("ignore:.*gave exactly FedAvg's results")
@pytest.mark.parametrize(("method", "rules"), [(Personal, {"personal_scoring"}), (Shared, set())])
def test_the_scoring_of_personal_models_is_no_longer_charged(tmp_path, method, rules):
    made = counted(method(batch_size=6, steps=2), eval={"held_out": 0.25, "validation": 0.1})
    assert corrections(made, tmp_path) == rules
    jobs = flame.run(made, runs=tmp_path / "again").frame("job")
    plain = flame.run(counted(flame.FedAvg(batch_size=6, steps=2), eval=made.eval), runs=tmp_path)
    assert sorted(jobs["work"]) == sorted(plain.frame("job")["work"])


@pytest.mark.parametrize(
    ("method", "most", "rules"),
    [("fedrep", 1.0, {"frozen_clipping"}), ("fedrep", None, set()), ("local_sgd", 1.0, set())],
)
def test_fedrep_with_clipping(tmp_path, method, most, rules):
    given = {"type": method, "max_grad_norm": most} | (
        {"head": "bias"} if method == "fedrep" else {}
    )
    made = flame.Condition(
        task="toy", method=given, clients=2, stop={"rounds": 1}, eval={"held_out": 0.25}
    )
    assert corrections(made, tmp_path) == rules


@pytest.mark.parametrize(
    ("files", "partition", "rules"),
    [
        ({"a.csv": "1", "a - Copy.csv": "1", "b.csv": "2"}, "uniform", {"copied_files"}),
        ({"train/a.csv": "1", "train/b.csv": "1", "test/c.csv": "2"}, "uniform", {"copied_files"}),
        ({"a.csv": "1", "b.csv": "2"}, "uniform", set()),
        ({"a.csv": "1", "b.csv": "1"}, {"type": "column", "by": "file"}, set()),
        ({}, "uniform", set()),
    ],
)
def test_a_copy_among_the_tables_of_a_folder(tmp_path, files, partition, rules):
    for name, answer in files.items():
        (file := tmp_path / "rows" / name).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"q,a\nwhat,{answer}\n")
    task = {"type": "generative", "model": "gpt2", "data": str(tmp_path / "rows")}
    task |= {"prompt": "q", "answer": "a"}
    run = flame.run(condition(), runs=tmp_path / "runs")
    path = of_release(run, "0.14.0", ["checked_by"], task=task, partition=partition)
    assert RunDir(path).corrections == rules


@pytest.mark.parametrize(
    ("switch", "device", "rules"),
    [
        ("cudnn.conv.fp32_precision", "cuda:0", {"tf32_switches"}),
        ("cudnn.conv.fp32_precision", "cpu", set()),
        ("cuda.matmul.fp32_precision", "cuda:0", set()),
    ],
)
def test_a_script_that_chose_the_precision_of_convolutions(tmp_path, switch, device, rules):
    path = of_release(flame.run(condition(), runs=tmp_path), "0.14.0", ["checked_by"])
    (path / "code").mkdir(exist_ok=True)
    (path / "code" / "cells.txt").write_text(f"torch.backends.{switch} = 'ieee'\n")
    Edit(RunDir(path)).set("run_meta", device=device)
    assert RunDir(path).corrections == rules
