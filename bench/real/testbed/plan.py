"""Sites whose lines have no delay, and the runs on them."""

from collections.abc import Mapping
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from typing import Any

import flame
from bench.real.testbed.network import ON_DEVICE, Host, Site, isolate, run_on
from flame.config.free_runs import freed
from flame.store.rundir import RunDir

Runs = dict[str, tuple[Site, flame.Condition]]
"""By their titles."""

SITES = {
    "lab": Site(
        Host(6, 6),
        (
            Host(20, 20, 0.15),
            Host(20, 20, 0.5),
            Host(4, 2, 0.2),
            Host(4, 2, 0.4),
            Host(3, 3, 0.25),
            Host(2, 1.5, 0.3),
            Host(8, 4, 0.7),
            Host(5, 5, 0.35),
        ),
        clients=8,
    ),
    "office": Site(
        Host(2, 4),
        (Host(5, 5, 0.24), Host(1.25, 1.25, 0.3), Host(5, 1.5, 0.6), Host(3, 3, 0.4)),
        clients=12,
        tcp="bbr",
        queue_ms=100,
    ),
    "homes": Site(
        Host(4, 2.5),
        (
            Host(8, 1.5, 0.3),
            Host(3, 1, 0.45),
            Host(16, 4, 0.6),
            Host(2, 2, 0.35),
            Host(6, 0.8, 0.8),
            Host(1.5, 1.2, 1.0),
        ),
        clients=10,
        queue_ms=150,
    ),
}

CALIBRATION: dict[str, dict[str, Any]] = {
    "few": {"buffer_size": 1, "concurrency": 2, "loop": "async", "steps": 3, "updates": 80},
    "many": {"buffer_size": 7, "concurrency": 7, "steps": 1},
}
"""Few transfers at a time show each worker's link, and many show the server's."""
OTHERS: dict[str, dict[str, Any]] = {
    "sync K2 C2": {"buffer_size": 2, "concurrency": 2},
    "sync K8 C8": {"buffer_size": 8, "concurrency": 8},
    "sync K4 C6": {"concurrency": 6},
    "async K2 C4": {"loop": "async", "buffer_size": 2},
    "async K2 C8": {"loop": "async", "buffer_size": 2, "concurrency": 8},
    "int8": {"payload": {"up": "int8"}},
    "async K4 C8 int8": {"loop": "async", "concurrency": 8, "payload": {"up": "int8"}},
    "half the model": {"features": 2500},
    "2.5 times the model": {"features": 12500},
    "6 steps": {"steps": 6},
}


def condition_of(
    site: Site, features: int = 5000, steps: int = 2, updates: int = 160, **changes: Any
) -> flame.Condition:
    """Return a free run of FedAvg. The model has 40 bytes for each feature."""
    settings = {
        "task": {"type": "toy", "features": features, "classes": 5, "samples": 10},
        "method": {"type": ON_DEVICE, "lr": 0.1, "steps": steps},
        "select": {"type": "random", "every": "cycle"},
        "partition": "uniform",
        "clients": site.clients,
        "loop": "sync",
        "buffer_size": 4,
        "concurrency": 4,
        "eval": {"rows": 16},
        "stop": {"accepts": updates},
    }
    return freed(flame.Condition(**settings | changes))


def runs_on(site: Site, changes: Mapping[str, Mapping[str, Any]]) -> Runs:
    return {title: (site, condition_of(site, **change)) for title, change in changes.items()}


def run_all(wanted: Mapping[Path, tuple[Site, flame.Condition]], jobs: int) -> dict[Path, RunDir]:
    """Make a real run in each folder that has none, `jobs` at a time, on copies of the sites."""
    missing = [folder for folder in wanted if not (folder / "site.json").exists()]
    with ProcessPoolExecutor(jobs, get_context("spawn"), isolate) as pool:
        for running in [pool.submit(run_on, *wanted[folder], folder) for folder in missing]:
            running.result()
    return {folder: RunDir(max(folder.glob("*_real"))) for folder in wanted}
