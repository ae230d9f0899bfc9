"""Which kernels are chosen, what a run says about them, and that all processes choose alike."""

import os
from functools import partial
from importlib import import_module
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from torch import nn

import flame
from flame.examples.algorithms.decomfl import DeComFl
from flame.runtime.compute.learner_setup import open_learner
from flame.store.rundir import RunDir
from flame.tasks.kernels import choose_kernels, int16_product
from flame.tasks.kernels.linear_products import RoundedProduct
from flame.tasks.task import Setting, TaskWarning


class WithoutBias(RoundedProduct):
    def multiply_rows(self, x, prepared, bias):
        return super().multiply_rows(x, prepared, None)


class Missing(RoundedProduct):
    def prepare(self, weight):
        return torch.ops.mkldnn._no_such_operator(weight)


def samples(seed):
    x = np.random.default_rng(seed).standard_normal((64, 6)).astype(np.float32)
    return x, (x[:, 0] > 0).astype(np.int64)


class Probe(flame.Task):
    """A head on a frozen layer."""

    def model(self):
        return nn.Sequential(nn.Linear(6, 16).requires_grad_(False), nn.Tanh(), nn.Linear(16, 2))

    def train(self):
        return samples(0)

    def test(self):
        return samples(1)


def condition(task, kernels, method="local_sgd"):
    sizes = {"clients": 2, "buffer_size": 2, "concurrency": 2, "stop": {"rounds": 2}}
    return flame.Condition(task=task, method=method, kernels=kernels, **sizes)


def test_a_product_that_is_wrong_missing_or_slow_fails(monkeypatch):
    assert "are off by" in int16_product.try_product(WithoutBias("wrong", torch.float32))
    assert "doesn't have it" in int16_product.try_product(Missing("missing", torch.float32))
    seconds = iter([1.0, 2.0] * int16_product.REPEATS)
    monkeypatch.setattr(int16_product, "_seconds", lambda call: next(seconds))
    assert "2.00 times as long" in int16_product.try_product(RoundedProduct("slow", torch.float32))


@pytest.mark.parametrize("link", [os.link, Mock(side_effect=OSError)], ids=["links", "none"])
def test_later_processes_follow_the_first_verdict(link, monkeypatch, tmp_path):
    monkeypatch.setattr(os, "link", link)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    found = iter([int16_product.PASSED, "it is too slow"])
    monkeypatch.setattr(int16_product, "try_product", lambda product: next(found))
    product, in_new_process = (
        RoundedProduct("noisy", torch.float32),
        int16_product.verdict.__wrapped__,
    )
    assert [in_new_process(product), in_new_process(product)] == [int16_product.PASSED] * 2

    (tmp_path / "file").touch()
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "file"))
    assert in_new_process(product) == "it is too slow"


def test_integers_fall_back_whatever_an_earlier_trial_found(monkeypatch):
    monkeypatch.setattr(int16_product, "_loops", partial(import_module, "no_such_numba"))
    monkeypatch.setattr(int16_product, "_read", lambda path: int16_product.PASSED)
    monkeypatch.setattr("flame.tasks.kernels.verdict", int16_product.verdict.__wrapped__)
    (note,) = choose_kernels(Setting(1, (), None, kernels="int16")).notes
    assert "uses packed float32 here (not int16: numba fails with ModuleNotFoundError" in note


@pytest.mark.slow
@pytest.mark.warns("uses unpacked bfloat16 here")
def test_a_run_records_its_fallback_and_learns_as_without(verdicts, tmp_path):
    verdicts["packed bfloat16"] = "it is too slow"
    fast, plain = (
        flame.run(condition(Probe(), kernels), runs=tmp_path) for kernels in ("bfloat16", "plain")
    )
    (note,) = open_learner(condition(Probe(), "bfloat16")).notes
    assert "uses unpacked bfloat16 here (not packed bfloat16: it is too slow)" in note
    recorded = [
        RunDir(run.path).telemetry.frame("run_meta").row(0, named=True) for run in (fast, plain)
    ]
    assert recorded[0]["kernels"] == f"{recorded[1]['kernels']}; unpacked bfloat16"
    assert recorded[0]["fingerprint"] != recorded[1]["fingerprint"]
    losses = [run.curve()["loss"].to_list() for run in (fast, plain)]
    assert losses[0] != losses[1]
    assert losses[0] == pytest.approx(losses[1], rel=0.01)


class BelowFrozen(Probe):
    def model(self):
        return nn.Sequential(nn.Linear(6, 16), nn.Linear(16, 2).requires_grad_(False))


# The noise of one step depends on the processor's rounding, and may happen to be small.
@pytest.mark.parametrize(("steps", "warnings"), [([1e-2, 1e-4], 0), ([2e-6, 1e-6, 5e-7], 1)])
def test_a_step_that_is_lost_in_integers_is_named(verdicts, monkeypatch, steps, warnings):
    # That check refuses such a step only if its one probe happens to be far off.
    monkeypatch.setattr("flame.methods.forward_gradient.self_check", lambda *_: None)

    def warnings_at(h):
        method = {"type": "forward_gradient", "estimator": {"type": "central_difference", "h": h}}
        said = open_learner(condition(BelowFrozen(), "int16", method)).trial_warnings
        return sum("of a central difference is rounding" in str(text) for text in said)

    assert max(map(warnings_at, steps)) == warnings


def test_a_setting_without_effect_is_noted(verdicts):
    assert "no effect with `task: toy`" in open_learner(condition("toy", "float32")).notes[0]
    on_gpu = choose_kernels(Setting(1, (), None, device="cuda:0", kernels="bfloat16"))
    assert (on_gpu.name, "is for the CPU" in on_gpu.notes[0]) == ("plain", True)
    all_train = choose_kernels(Setting(1, (), None, kernels="bfloat16")).applied_to(nn.Linear(4, 4))
    assert (all_train.name, "no large frozen" in all_train.notes[0]) == ("plain", True)
    verdicts["packed float32"] = "it is too slow"
    assert "uses torch's own" in open_learner(condition(Probe(), "float32")).notes[0]


class WithoutGradients(flame.Algorithm):
    @torch.no_grad()
    def fit(self, client):
        for x, y in client.batches():
            client.log(loss=client.loss(client.model(x), y))
        return {name: each + 0.01 for name, each in client.weights().items()}


@pytest.mark.slow
@pytest.mark.parametrize("method", [DeComFl(probes=1), WithoutGradients()])
def test_any_method_without_gradients_is_warned_of_16_bits(verdicts, tmp_path, method):
    with pytest.warns(TaskWarning, match="a difference of two losses may be rounding") as said:
        run = flame.run(condition(BelowFrozen(), "int16", method), runs=tmp_path)
    assert flame.open_runs(run).table().notes[-1 - len(said) :] == [
        "kernels used: int16",
        *(str(each.message) for each in said),
    ]
