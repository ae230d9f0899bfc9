"""Runs for which an earlier release has guessed a loss, a scale or a unit."""

from unittest.mock import patch

import pytest
import torch
from torch import nn

import flame
from flame.launch.progress_ui import Ui
from flame.launch.resumption.resume_command import resume_run
from flame.store.files.caveats import add_caveat
from flame.store.rundir import RunDir
from flame.tasks.pytorch.evaluation.criteria import Regression
from tests.refusals import assert_refused
from tests.releases.rewritten import condition, of_release

pytestmark = pytest.mark.slow


class Sites(flame.Task):
    def model(self):
        return nn.Sequential(nn.Linear(1, 1), nn.Sigmoid())

    def client_train(self, client):
        return (x := torch.randn(8, 1)), (x > 0).float()

    def test(self):
        return self.client_train(0)


def test_a_sigmoid_that_had_the_squared_error_is_named_and_gives_its_model(tmp_path):
    rule = "flame.tasks.pytorch.autoconfig.metric_choice.Scorer._default_criterion"
    with patch(rule, return_value=Regression()):
        run = flame.run(condition(task=Sites(), clients=2), flame.World(pool=0), runs=tmp_path)
        weight = run.model()[0].weight
    assert not RunDir(of_release(run, "0.15.0", ["checked_by"])).corrections
    said = "the model returns probabilities (a sigmoid or softmax) and the labels are floats"
    add_caveat(run.path, said)
    assert RunDir(run.path).corrections == {"squared_probabilities"}
    assert run.model()[0].weight.equal(weight)


def test_only_a_begun_run_goes_on_with_a_trace_that_has_no_unit(tmp_path):
    (trace := tmp_path / "link.csv").write_text("time,bandwidth\n0,0.001\n0.5,0.004\n")

    def run(rounds, folder, **form):
        network = {"up_trace": str(trace), **form}
        return flame.run(
            condition(network=network, stop={"rounds": rounds}), runs=tmp_path / folder
        )

    with patch("flame.launch.preflight.preparation.unclear_traces", return_value=()):
        old = run(1, "old")
    assert_refused(lambda: run(2, "new"), "`bandwidth` has no known unit", "{rate_unit: Mbit/s}")
    meant = run(2, "new", up_format={"rate_unit": "Mbit/s"})
    longer = resume_run(old.path, lambda _: Ui(), print, ["stop.rounds=2"])
    assert longer.virtual_s == meant.virtual_s
