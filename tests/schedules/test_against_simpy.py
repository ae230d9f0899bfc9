"""Baselines, taken by name, have the schedules of models that share no code with flame."""

import ast
import json
from pathlib import Path
from random import Random

import pytest

import flame
from flame.config.experiments import load
from flame.runtime.compute.learner_setup import open_learner
from tests.schedules import models

UPDATES, CLIENTS, GOAL, STEPS, BATCH = 200, 60, 4, 3, 20
MS, TRANSFER_MS = 10**6, 40


class Trial:
    """Sixty clients of unequal size and speed. With absences, each is away a fifth of the time."""

    def __init__(self, folder, seed, *, absences=False):
        self.folder, self.seed = folder, seed
        random = Random(seed)
        self.step_ms = [round(random.lognormvariate(5, 0.7)) for _ in range(CLIENTS)]
        self.away_ms = [self._absences(random) if absences else [] for _ in range(CLIENTS)]

    @staticmethod
    def _absences(random):
        intervals, now = [], 0
        while now < 100_000:
            gone = now + random.randint(500, 8000)
            now = gone + random.randint(200, 2000)
            intervals.append((gone, now))
        return intervals

    def simulate(self, baseline, **settings):
        run_set = {
            "task": "toy",
            "partition": {"type": "sizes", "min_samples": 5},
            "clients": CLIENTS,
            "method": {"steps": STEPS, "epochs": None, "batch_size": BATCH},
            "delays": {"values": [ms / 1000 for ms in self.step_ms]},
            "network": {"seconds": TRANSFER_MS / 1000},
            "eval": {"every": 0},
            "stop": {"accepts": UPDATES},
            "baselines": [baseline],
            "seeds": [self.seed],
        }
        if any(self.away_ms):
            run_set["availability"] = {"trace": "file", "path": self._write_traces()}
        file = self.folder / "experiments.yaml"
        file.write_text(json.dumps({"run_sets": {"trial": run_set | settings}}))
        self.condition = load(file).resolve("trial")[0].condition
        self.run = flame.run(self.condition, flame.World(pool=0), runs=self.folder)
        assert self.run.verdict == "COMPLETED", self.run.reason
        return [
            (got["trainer"], got["dispatched_ns"], got["stamp_ns"], got["staleness"], commit)
            for commit, cohort in enumerate(self.run.frame("agg_round")["cohort"].to_list())
            for got in cohort
        ][:UPDATES]

    def _write_traces(self):
        traces = {
            str(number): {
                "active": [0, *(back / 1000 for _, back in intervals)],
                "inactive": [*(gone / 1000 for gone, _ in intervals), 1000],
                "finish_time": 1000,
            }
            for number, intervals in enumerate(self.away_ms, 1)
        }
        (self.folder / "traces.json").write_text(json.dumps(traces))
        return str(self.folder / "traces.json")

    def clients(self):
        samples = open_learner(self.condition).facts.samples
        return [
            models.Client(
                name,
                samples[name],
                STEPS * step_ms * MS,
                TRANSFER_MS * MS,
                [(gone * MS, back * MS) for gone, back in away_ms],
            )
            for name, step_ms, away_ms in zip(samples, self.step_ms, self.away_ms, strict=True)
        ]

    def reasons(self):
        return set(self.run.frame("straggler")["why"])


@pytest.fixture(params=[1, 2])
def seed(request):
    return request.param


def test_the_models_import_nothing_of_flame():
    tree = ast.parse(Path(models.__file__).read_text())
    modules = {node.module for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)}
    modules |= {node.names[0].name for node in ast.walk(tree) if isinstance(node, ast.Import)}
    assert modules == {"collections", "dataclasses", "hashlib", "math", "simpy"}


@pytest.mark.slow
def test_fedavg_with_over_selection(seed, tmp_path):
    trial = Trial(tmp_path, seed)
    updates = trial.simulate("fedavg", buffer_size=10, over_select=1.3)
    assert updates == models.FedAvg(trial.clients(), seed, 10, factor=1.3).run(UPDATES)
    assert trial.reasons() == {"surplus"}


@pytest.mark.slow
@pytest.mark.parametrize("deadline_ms", [300, 700], ids=["often empty", "mostly met"])
def test_fedavg_with_a_deadline(deadline_ms, seed, tmp_path):
    trial = Trial(tmp_path, seed)
    settings = {"buffer_size": 8, "concurrency": 8, "deadline_s": deadline_ms / 1000}
    updates = trial.simulate("fedavg", **settings, limits={"max_rejects": 1000})
    model = models.FedAvg(trial.clients(), seed, 8, deadline=deadline_ms * MS)
    assert updates == model.run(UPDATES)
    assert trial.reasons() == {"deadline"}


@pytest.mark.slow
def test_fedbuff(seed, tmp_path):
    trial = Trial(tmp_path, seed)
    updates = trial.simulate("fedbuff", buffer_size=10, concurrency=10)
    assert updates == models.FedBuff(trial.clients(), seed, 10, buffer=10).run(UPDATES)
    assert max(staleness for *_, staleness, _ in updates) > 1


@pytest.mark.slow
def test_fedasync(seed, tmp_path):
    trial = Trial(tmp_path, seed)
    updates = trial.simulate("fedasync", concurrency=10)
    assert updates == models.FedBuff(trial.clients(), seed, 10, buffer=1).run(UPDATES)


@pytest.mark.slow
@pytest.mark.parametrize("absences", [False, True], ids=["always there", "coming and going"])
def test_oort(absences, seed, tmp_path, monkeypatch):
    def loss(name, version, number):
        return (1 + models.hashed(seed, name, version) / 2**64) * 0.98**number

    def with_these_losses(method, task, given, work=flame.FedAvg.work):
        answer = work(method, task, given)
        answer.losses[:] = [loss(given.client, given.version, n) for n in range(len(answer.losses))]
        return answer

    monkeypatch.setattr(flame.FedAvg, "work", with_these_losses)
    trial = Trial(tmp_path, seed, absences=absences)
    updates = trial.simulate("oort", buffer_size=GOAL, concurrency=GOAL)
    model = models.Oort(trial.clients(), seed, GOAL, loss, STEPS * BATCH)
    assert updates == model.run(UPDATES)
    assert trial.reasons() == ({"surplus", "away"} if absences else {"surplus"})


@pytest.mark.slow
@pytest.mark.parametrize("absences", [False, True], ids=["always there", "coming and going"])
def test_refl(absences, seed, tmp_path):
    trial = Trial(tmp_path, seed, absences=absences)
    updates = trial.simulate("refl", buffer_size=GOAL, concurrency=GOAL)
    assert updates == models.Refl(trial.clients(), seed, GOAL).run(UPDATES)
    assert any(staleness for *_, staleness, _ in updates)
    assert trial.reasons() == ({"surplus", "away"} if absences else {"surplus"})
