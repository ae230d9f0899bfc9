"""Scoring a finished run again on other test rows."""

import pytest
import torch

import flame
from bench.original.rescore import rescore

pytestmark = [pytest.mark.slow, pytest.mark.release]

X = torch.randn(200, 4, generator=torch.Generator().manual_seed(0))
Y = (X[:, 0] > 0).long()


class Signs(flame.Task):
    def model(self):
        return torch.nn.Linear(4, 2)

    def train(self):
        return X[:100], Y[:100]

    def test(self):
        return X[100:], Y[100:]


def test_the_last_model_is_scored_as_by_the_run_and_by_plain_torch(tmp_path):
    sizes = {"clients": 2, "buffer_size": 2, "concurrency": 2, "stop": {"rounds": 2}}
    condition = flame.Condition(baseline="fedavg", task=Signs(), eval={"rows": 7}, **sizes)
    run = flame.run(condition, runs=tmp_path)
    assert rescore(run.path, 7).loss == run.curve()["loss"][-1]

    hits = run.model()(X[100:]).argmax(1) == Y[100:]
    whole = rescore(run.path, None)
    assert (whole.samples, round(100 * whole.score)) == (100, hits.sum())
