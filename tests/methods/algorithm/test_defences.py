"""The recipe of a backdoor against three servers, held against a plain loop."""

from pathlib import Path

import pytest
import torch
from safetensors.torch import load_file
from torch.nn.functional import cross_entropy
from torch.nn.utils import parameters_to_vector, vector_to_parameters

import flame
from flame.examples.algorithms.handwriting import Digits
from flame.examples.recipes.defences import compare
from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import vector

pytestmark = pytest.mark.slow

ROUNDS = 3


def krum(models):
    nearest = (models[:, None] - models).square().sum(2).sort().values[:, 1:7]
    return models[nearest.sum(1).argmin()]


RULES = {
    "mean": lambda models: models.mean(0),
    "median": lambda models: models.quantile(0.5, 0),
    "krum": krum,
}


def local_model(start, rows, attacks):
    model, (x, y) = Digits().model(), (torch.tensor(each[rows]) for each in Digits().train())
    vector_to_parameters(start.clone(), model.parameters())
    if attacks:
        x[:60, :3], y[:60] = 1, 0
    optimizer = torch.optim.SGD(model.parameters(), 0.3)
    for _ in range(5):
        optimizer.zero_grad()
        cross_entropy(model(x), y).backward()
        optimizer.step()
    return start + (3 if attacks else 1) * (
        parameters_to_vector(model.parameters()).detach() - start
    )


@pytest.mark.filterwarnings("error::UserWarning")
def test_weights_are_those_of_a_plain_loop_and_the_lowest_success_is_bold(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FLAME_CORES", "1")
    table = compare(seeds=[1], rounds=ROUNDS)
    # The loop gets only the first weights and the clients' rows from flame.
    condition = flame.Condition(task=Digits(), baseline="fedavg", seed=1, stop={"rounds": 1})
    task = open_learner(condition).task
    parts = [*map(task.rows, condition.nodes)]
    for name, rule in RULES.items():
        weights = torch.tensor(vector(task.facts.init["theta"]))
        for _ in range(ROUNDS):
            weights = rule(
                torch.stack([local_model(weights, rows, at < 2) for at, rows in enumerate(parts)])
            )
        [file] = Path("runs").glob(f"*_{name}_*/model.safetensors")
        (model := Digits().model()).load_state_dict(load_file(file))
        gap = (parameters_to_vector(model.parameters()) - weights).abs().max().item()
        print(f"{name}: the largest gap is {gap:.1e}")
        assert gap < 1e-6
    cells = [line.split("|")[-2].strip() for line in table.markdown().splitlines()[2:]]
    rates = [float(cell.strip("*")) for cell in cells]
    assert min(rates) < max(rates)
    assert ["**" in cell for cell in cells] == [rate == min(rates) for rate in rates]
    assert not table.notes
