"""Fixtures: simulated runs of two baselines and a sweep, and figs.yaml files about them."""

from collections.abc import Callable, Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import matplotlib.pyplot as plt
import pytest
import yaml

from flame.config import Condition
from flame.config.experiments import load
from flame.launch.run import run

SHARED: dict[str, Any] = {
    "clients": 6,
    "buffer_size": 2,
    "concurrency": 4,
    "loop": "async",
    "select": "random",
    "method": {
        "type": "forward_gradient",
        "perturb": {"type": "mean_of", "probes": 3},
        "max_bins": 4,
    },
    "task": {"type": "toy", "samples": 32},
    "commit": [{"type": "variance", "threshold": 2.0}, {"type": "cap", "max": 3}],
    "delays": {"values": [1, 2, 3.5]},
    "stop": {"cycles": 24},
    "availability": {"trace": "phone_2st", "time_scale": 3000},
    "eval": {"rows": 128},
}
BASELINES: dict[str, dict[str, Any]] = {
    "fwdllm": {"server_opt": {"type": "sgd", "lr": 0.1}},
    "fluxtune_stable": {"server_opt": {"type": "sgd", "lr": 0.5}},
}
EXPERIMENTS = """
baselines:
  one: {loop: async, select: random, commit: [agg_goal], rate: constant, server_opt: {type: sgd,
    lr: 0.1}}
run_sets:
  tiny: {task: toy, clients: 4, buffer_size: 2, concurrency: 3, delays: {values: [0.2]},
    stop: {cycles: 6}, baselines: [one], seeds: [1, 2]}
sweeps:
  steps: {run_set: tiny, grid: {server_opt.lr: [0.1, 1.0], buffer_size: [1, 2]}}
"""
FIGURES: dict[str, dict[str, Any]] = {
    "accuracy-time": {"family": "learning"},
    "loss-commits": {"family": "learning", "x": "commits", "y": "loss"},
    "mcc-bytes": {"family": "learning", "x": "bytes", "y": "mcc"},
    "cost": {"family": "bars", "cost": "passes"},
    "yield": {"family": "productivity", "per": "compute_h", "window": 3},
    "time": {"family": "utilisation"},
    "trainers": {"family": "utilisation", "arms": ["fwdllm"]},
    "traffic": {"family": "bytes"},
    "busy": {"family": "busy"},
    "engaged": {"family": "engagements"},
    "took-part": {"family": "participation"},
    "rules": {"family": "commit_rules"},
    "stays": {"family": "sessions"},
    "decay": {"family": "variance", "least": 1},
    "parts": {
        "family": "ablation",
        "parts": ["gate", "rate"],
        "arms": ["fwdllm", "fluxtune_stable", "again", "twice"],
    },
    "map": {
        "family": "sweep",
        "sweep": "steps",
        "x": "server_opt.lr",
        "y": "buffer_size",
        "z": "peak",
    },
    "lines": {
        "family": "sweep",
        "sweep": "steps",
        "x": "server_opt.lr",
        "y": "buffer_size",
        "z": "loss_drop",
        "kind": "lines",
    },
}


@pytest.fixture(scope="session")
def home(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with runs of both baselines (seeds 1 to 3), a sweep, and experiments.yaml."""
    folder = tmp_path_factory.mktemp("paper")
    for baseline, fields in BASELINES.items():
        for seed in (1, 2, 3):
            made = Condition.model_validate(SHARED | fields | {"baseline": baseline, "seed": seed})
            with pytest.warns(match="`loop: async`") if baseline == "fwdllm" else nullcontext():
                run(made, runs=folder / "runs", run_set="paper")
    (folder / "experiments.yaml").write_text(EXPERIMENTS)
    for _, each in load(folder / "experiments.yaml").swept("steps"):
        run(each.condition, runs=folder / "runs", run_set="tiny")
    return folder


def arms(home: Path) -> dict[str, Any]:
    """Both baselines, each under two names, for figures with four arms."""
    again = [str(path) for path in sorted((home / "runs").glob("*_paper_fwdllm_*"))]
    twice = [str(path) for path in sorted((home / "runs").glob("*_paper_fluxtune_stable_*"))]
    return {
        "fwdllm": {"run_set": "paper"},
        "fluxtune_stable": {"run_set": "paper"},
        "again": {"dirs": again},
        "twice": {"dirs": twice},
    }


@pytest.fixture
def figs(home: Path, tmp_path: Path) -> Callable[..., Path]:
    """Return a function that writes a figs.yaml with these figures, and with changed sections."""

    def write(figures: dict[str, Any] | None = None, **changes: Any) -> Path:
        both = {
            key: fields | {"arms": fields.get("arms", ["fwdllm", "fluxtune_stable"])}
            for key, fields in FIGURES.items()
        }
        for key in ("map", "lines"):
            del both[key]["arms"]
        plain = {
            "runs": str(home / "runs"),
            "experiments": str(home / "experiments.yaml"),
            "target": 0.45,
            "arms": arms(home),
            "figures": both if figures is None else figures,
        } | changes
        file = tmp_path / "figs.yaml"
        file.write_text(yaml.safe_dump(plain, sort_keys=False))
        return file

    return write


@pytest.fixture(autouse=True)
def closed() -> Iterator[None]:
    """Close all figures after each test."""
    yield
    plt.close("all")
