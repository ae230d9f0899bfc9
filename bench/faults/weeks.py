"""Random weeks of a tuned study: it must end with the numbers that it gives in an empty folder.

    python -m bench.faults.weeks 0 100

Each day edits the code, a value, the data, the grid or the seeds, or takes the last edit back. Then
it runs the study from its file, from Python or for its figures, and may interrupt that. After each
study that has ended, the table, the plot, the figure and the portal are held against a new folder.
All runs are tiny, and stay in this process.
"""

import os
import random
import signal
import sys
import warnings
from collections.abc import Iterator
from contextlib import (
    chdir,
    contextmanager,
    nullcontext,
    redirect_stderr,
    redirect_stdout,
    suppress,
)
from functools import cache
from io import StringIO
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple
from unittest.mock import patch

import yaml
from typer.main import get_command

import flame
from flame.analysis.run_metrics import LearningRun
from flame.cli import app
from flame.cli.screens.missing_runs import make_missing_runs
from flame.cli.screens.table_and_plot import RunFilter, _to_plot
from flame.errors import ConfigError
from flame.figures.arms import ArmSet
from flame.figures.figs_file import Figs
from flame.figures.script_plots import runs_by_name
from flame.launch.folder.run_list import verdict_of
from flame.portal.opened_runs import OpenedRuns
from flame.portal.run_list import listing
from flame.store.rundir import RunDir

DAYS, RUNS = 5, Path("runs")
CODE = """
import os, signal
import numpy as np, torch
import flame, week_values

X = np.random.default_rng(0).normal(size=(48, 3)).astype("float32")

def labels():
    with open("labels.txt") as file:
        return (X[:, 0] + float(file.read()) * np.sin(np.arange(48) ** 2) > 0).astype("int64")

class Signs(flame.Task):
    def model(self):
        return torch.nn.Linear(3, 2)

    def train(self):
        return X[:32], labels()[:32]

    def test(self):
        return X[32:], labels()[32:]

    def loss(self, outputs, y):
        os.environ["LOSSES_LEFT"] = left = str(int(os.environ["LOSSES_LEFT"]) - 1)
        if left == "0":
            signal.raise_signal(signal.SIGTERM)
        return torch.nn.functional.cross_entropy(outputs * week_values.SCALE * {code}, y)
"""
SHARED = {
    "task": "week_task:Signs",
    "clients": 2,
    "buffer_size": 2,
    "concurrency": 2,
    "eval": {"validation": 0.4},
    "stop": {"rounds": 2},
}
CHOICES: dict[str, list[Any]] = {
    "code": [1, 3],
    "value": [1.0, 0.2],
    "data": [0, 3],
    "grid": [(0.1, 3.0), (0.1, 0.5), ()],
    "seeds": [(1,), (1, 2), (2, 3)],
}
Numbers = list[tuple[int, float]]
"""For each row or curve of FedAvg, its number of seeds and their mean loss."""


class Project(NamedTuple):
    """What a user's folder and script have. Without a grid, only another baseline is tuned."""

    code: int
    value: float
    data: int
    grid: tuple[float, ...]
    seeds: tuple[int, ...]

    @property
    def study(self) -> dict[str, Any]:
        tuned = "fedavg" if self.grid else "fedprox"
        tune = {"override": {tuned: {"method.lr": [*self.grid] or [0.1]}}}
        return {
            **SHARED,
            "baselines": sorted({"fedavg", tuned}),
            "seeds": [*self.seeds],
            "tune": tune,
        }

    def run(self, way: str, losses: int = 0) -> bool:
        """Run the study as a new process would. Returns whether it has ended.

        losses: it gets the signal TERM when so many have been computed.
        """
        Path("week_task.py").write_text(CODE.format(code=self.code))
        Path("labels.txt").write_text(str(self.data))
        Path("experiments.yaml").write_text(yaml.safe_dump({"run_sets": {"main": self.study}}))
        _forget_modules()
        flame.Condition(baseline="fedavg", **SHARED)  # which imports them
        vars(sys.modules["week_values"])["SCALE"] = self.value
        os.environ["LOSSES_LEFT"] = str(losses)
        with suppress(SystemExit, ConfigError) if losses else nullcontext():
            if way == "file":
                _command().main(["run", "main", "--yes"], standalone_mode=False)
            elif way == "figures":
                make_missing_runs(Figs(Path("figs.yaml")), RUNS, {}, yes=True)
            else:
                study = self.study
                flame.experiment(study.pop("baselines"), run_set="main", **study)
        return not losses or int(os.environ["LOSSES_LEFT"]) > 0


@cache
def _command() -> Any:
    return get_command(app)


def _forget_modules() -> None:
    for name in ("week_task", "week_values"):
        sys.modules.pop(name, None)


@contextmanager
def empty_folder() -> Iterator[None]:
    with (
        TemporaryDirectory() as folder,
        chdir(folder),
        patch.object(sys, "path", [folder, *sys.path]),
        patch.dict(os.environ, FLAME_CORES="1", FLAME_IGNORES="LOSSES_LEFT"),
        warnings.catch_warnings(action="ignore"),
        redirect_stdout(StringIO()),
        redirect_stderr(StringIO()),
    ):
        Path("week_values.py").write_text("SCALE = 1.0\n")
        Path("figs.yaml").write_text(
            "arms: {fedavg: {run_set: main}}\nfigures: {a: {family: learning}}"
        )
        usual = signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        try:
            yield
        finally:
            signal.signal(signal.SIGTERM, usual)
            _forget_modules()


def _of_table(results: flame.Results) -> Numbers:
    return results.table().frame.filter(baseline="fedavg")["seeds", "loss_mean"].rows()


def _of_curve(runs: Any) -> Numbers:
    return [(len(runs), fmean(run.evaluations["loss"][-1] for run in runs))]


def shown() -> dict[str, Numbers]:
    """Return what each way to look at the folder shows."""
    paths = sorted(RUNS.glob("*_main_fedavg_*"))
    experiments = listing(OpenedRuns(verdict_of, are_named=False).read(paths))["experiments"]
    listed = [name for each in experiments for arm in each["arms"] for name in arm["runs"]]
    [drawn] = ArmSet(Figs(Path("figs.yaml")), RUNS, {}, blind=False).all
    return {
        "table": _of_table(flame.open_runs(RUNS)),
        "plot": _of_table(_to_plot(RunFilter([], RUNS, None, [], False), None)),
        "figure": _of_curve(drawn.runs),
        "scripts": _of_curve(runs_by_name([str(RUNS)])["fedavg"]),
        "portal": _of_curve([LearningRun(RunDir(RUNS / name)) for name in listed]),
    }


@cache
def in_an_empty_folder(project: Project) -> Numbers:
    with empty_folder():
        project.run("python")
        return _of_table(flame.open_runs(RUNS))


def live_week(seed: int) -> int:
    """Return how many studies have ended. Raises AssertionError with the days of a wrong one."""
    draw, days, ended = random.Random(seed), [], []
    before = project = Project(*map(draw.choice, CHOICES.values()))
    with empty_folder():
        for day in range(1, DAYS + 1):
            way = draw.choice(["file", "file", "python", "python", "figures"])
            losses = draw.randrange(1, 60) if day < DAYS and draw.random() < 0.3 else 0
            days.append((project, way, losses))
            if project.run(way, losses):
                ended.append((day, project, shown()))
            name = draw.choice([*CHOICES])
            others = [each for each in CHOICES[name] if each != getattr(project, name)]
            edited = project._replace(**{name: draw.choice(others)})
            before, project = project, before if draw.random() < 0.3 else edited
    for day, project, numbers in ended:
        right = in_an_empty_folder(project)
        assert numbers == dict.fromkeys(numbers, right), (seed, days[:day], numbers, right)
    return len(ended)


if __name__ == "__main__":
    for week in range(int(sys.argv[1]), int(sys.argv[2])):
        print(f"week {week}: {live_week(week)} of {DAYS} studies ended, and are right", flush=True)
