"""The benchmark notices a simulator that has done other work, and its intervals mean something."""

import sys
from contextlib import closing
from dataclasses import replace

import numpy as np
import pytest
import torch

from bench.peers.launch import Failed
from bench.peers.tables import PAGE, faults, judge, ratio, with_table
from bench.peers.turns import Measured, Simulator
from bench.peers.work import PERCEPTRON, trainable

pytestmark = [pytest.mark.slow, pytest.mark.release]

WORK = replace(PERCEPTRON, clients=2)


@pytest.mark.parametrize(
    ("progress", "fault"),
    [(1.001, ""), (0.9, "another model"), (-30, "has the loss"), (float("nan"), "has the loss")],
)
def test_a_model_is_held_against_what_training_changed(progress, fault):
    with torch.random.fork_rng():
        model = WORK.model()
        start = {name: tensor.detach().numpy().copy() for name, tensor in trainable(model).items()}
        WORK.train(model, client=0)
        end = {name: tensor.detach().numpy() for name, tensor in trainable(model).items()}
        other = {name: start[name] + progress * (end[name] - start[name]) for name in start}
        measured = {"torch": Measured(weights=end), "pfl": Measured(weights=other)}
        found = "".join(faults(WORK, judge(WORK, measured)[1]))
    assert fault in found if fault else not found


@pytest.mark.skipif(sys.platform != "linux", reason="the benchmark needs Linux")
@pytest.mark.parametrize("step", [Simulator.take_turn, Simulator.finish])
def test_a_simulator_that_has_ended_early_is_named_with_its_log(step, tmp_path):
    with closing(Simulator("cnn", "torch", 1, tmp_path, "missing")) as simulator:
        with pytest.raises(Failed):
            simulator.wait_for_start()
        with pytest.raises(Failed, match=r"(?s)`torch` has ended.*No module named 'missing'"):
            step(simulator)


def test_an_interval_covers_the_true_ratio_however_the_machine_drifts():
    draws, covered = np.random.default_rng(0), 0
    for _ in range(200):
        drift, noise = draws.uniform(1, 5, 10), draws.lognormal(0, 0.05, (2, 10))
        _, low, high = ratio(0.9 * drift * noise[0], drift * noise[1])
        covered += low < 0.9 < high < 1.2 * low
    assert 180 <= covered < 200


@pytest.mark.parametrize("name", ["cnn", "resnet18", "lora", "rounds", "async", "many", "whole"])
def test_a_table_replaces_the_one_before(name):
    page = PAGE.read_text()
    once = with_table(page, name, "| new |\n")
    assert with_table(with_table(page, name, "| old |\n"), name, "| new |\n") == once
    assert f"<!-- {name} -->\n\n| new |\n\n<!-- end -->" in once
