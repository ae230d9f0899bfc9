"""A project with a sweep over two baselines, three rates and two seeds."""

import pytest

import flame
from flame.config.experiments import load

EXPERIMENTS = """
run_sets:
  mine: {task: toy, clients: 6, buffer_size: 3, concurrency: 3, stop: {rounds: 6},
         eval: {rows: 256}, baselines: [fedavg, fedprox], seeds: [1, 2]}
sweeps:
  rates: {run_set: mine, grid: {method.lr: [0.0001, 0.013, 0.27]}}
"""


@pytest.fixture(scope="session")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("project")
    (folder / "experiments.yaml").write_text(EXPERIMENTS)
    for _, resolved in load(folder / "experiments.yaml").swept("rates"):
        flame.run(resolved.condition, run_set="mine", runs=folder / "runs")
    return folder
