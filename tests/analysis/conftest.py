"""Fixtures with small simulated runs, and a reader of their raw records."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import orjson
import pytest

from flame.analysis.run_metrics import LearningRun
from flame.config import Condition
from flame.launch.run import run
from flame.store.rundir import RunDir

PLAIN: dict[str, Any] = {
    "baseline": "plain",
    "clients": 6,
    "buffer_size": 2,
    "concurrency": 4,
    "loop": "async",
    "select": "random",
    "commit": [{"type": "variance", "threshold": 0.5}, {"type": "cap", "max": 3}],
    "method": {"type": "forward_gradient", "perturb": {"type": "mean_of", "probes": 3}},
    "delays": {"values": [1, 2, 3.5]},
    "stop": {"cycles": 25},
    "server_opt": {"type": "sgd", "lr": 0.3},
    "payload": {"down": "once_per_version"},
}
AWAY: dict[str, Any] = {
    "availability": {"trace": "phone_2st", "time_scale": 600},
    "network": {"seconds": 0.25},
    "stop": {"runtime_s": 400},
    "population": {"joins": {"t5": 20.0}, "leaves": {"t0": 90.0}},
    "awareness": "none",
}


@pytest.fixture(scope="session")
def simulate(tmp_path_factory: pytest.TempPathFactory) -> Callable[..., RunDir]:
    """Return a function that simulates `PLAIN` with changed fields, once for each change."""
    made: dict[bytes, RunDir] = {}
    runs = tmp_path_factory.mktemp("analysed")

    def simulated(**changes: Any) -> RunDir:
        key = orjson.dumps(changes, option=orjson.OPT_SORT_KEYS)
        if key not in made:
            made[key] = RunDir(run(Condition.model_validate(PLAIN | changes), runs=runs).path)
        return made[key]

    return simulated


@pytest.fixture(scope="session")
def plain(simulate: Callable[..., RunDir]) -> LearningRun:
    return LearningRun(simulate())


@pytest.fixture(scope="session")
def away(simulate: Callable[..., RunDir]) -> LearningRun:
    """A run whose clients come and go.

    One joins late, one leaves for good, and messages take time.
    """
    return LearningRun(simulate(**AWAY))


def records(path: Path, kind: str) -> list[dict[str, Any]]:
    """Return the records of a kind from the telemetry files, as plain JSON."""
    return [line["record"] for line in RunDir(path).telemetry.lines(kind)]
