"""The clients that both flame and the authors' code were given.

Their speeds are FedScale's, and their sizes, losses and absences are made up. The recorded figures
hold for exactly these draws, in this order. `RandomState` repeats them in every release of NumPy.
"""

import json
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
import yaml
from torch import nn

import flame
from flame.methods.method import Answer, Given
from flame.tasks.task import OpenTask

RECORDED = yaml.safe_load(Path(__file__).with_name("recorded.yaml").read_text(encoding="utf-8"))
SEED, STEPS, BATCH, GOAL = 11, 5, 20, 10
MEDIAN_GAP_S, MEDIAN_SESSION_S, WARM_UP_S, HORIZON_S = 2000, 600, 30_000, 90_000
LINK_SCALE = 16 / 2**23
"""The model here has 16 bytes, and travels as long as the 8 MiB of the records."""


class DrawnFleet:
    """Sizes, speeds, losses and sessions of so many clients."""

    def __init__(self, count: int) -> None:
        random, devices = np.random.RandomState(SEED), RECORDED["devices"]
        self.sizes = 32 + random.lognormal(np.log(60), 1, count).astype(int)
        self.pass_ms = random.choice(devices["pass_ms"], count)
        self.kbit_s = random.choice(devices["kbit_s"], count) * random.uniform(0.99, 1.01, count)
        self.difficulty = random.lognormal(0, 0.3, count)
        self.noise = random.lognormal(0, 0.1, 10007)
        self.sessions = [_sessions(random) for _ in range(count)]

    def loss(self, client: int, version: int) -> float:
        """Return a loss that falls from about 3 to 0.8."""
        noise = self.noise[(613 * client + version) % len(self.noise)]
        return float((0.8 + 2.2 * np.exp(-version / 80)) * self.difficulty[client] * noise)


fleet_of = cache(DrawnFleet)


def _sessions(random: np.random.RandomState) -> dict[str, Any]:
    lengths = random.lognormal(np.log([MEDIAN_GAP_S, MEDIAN_SESSION_S]), 1.3, (400, 2))
    edges = (np.cumsum(60 + lengths.astype(int)) - WARM_UP_S).reshape(-1, 2)
    inside = edges[(edges[:, 1] > 0) & (edges[:, 0] < HORIZON_S)].clip(min=0)
    begins, ends = inside.T.tolist() if len(inside) else ([HORIZON_S], [HORIZON_S + 60])
    return {"active": begins, "inactive": ends, "finish_time": max(ends[-1], HORIZON_S) + 1}


class OnlySizes(flame.Task):
    """Gives each client its number of samples."""

    count: int

    def model(self) -> nn.Module:
        """Four weights."""
        return nn.Linear(1, 2)

    def train(self) -> Any:
        """Nobody trains on these."""
        rows = np.arange(fleet_of(self.count).sizes.sum())
        return rows[:, None].astype("float32"), rows % 2

    def test(self) -> Any:
        """Nor are these evaluated."""
        return -np.ones((2, 1), "float32"), np.arange(2)

    def clients(self, count: int) -> Any:
        """The rows of each client."""
        sizes = fleet_of(count).sizes
        return np.split(np.arange(sizes.sum()), np.cumsum(sizes)[:-1])


class GivenLosses(flame.FedAvg):
    """Reports the fleet's losses without training."""

    def work(self, task: OpenTask, given: Given) -> Answer:
        """Take a small step towards a point of the client's own."""
        fleet, client = fleet_of(len(task.facts.samples)), int(given.client[1:])
        delta = 0.01 * (given.theta - float(fleet.difficulty[client]))
        losses = np.full(STEPS * BATCH, fleet.loss(client, given.version))
        samples = int(fleet.sizes[client])
        return Answer({"delta": delta}, losses, samples, passes=2 * STEPS, steps=STEPS)


def fleet_settings(count: int, has_absences: bool, folder: Path) -> dict[str, Any]:
    """Write the fleet in FedScale's formats, and return the settings of a run on it."""
    fleet, devices, sessions = fleet_of(count), folder / "devices.json", folder / "sessions.json"
    speeds = zip(fleet.pass_ms.tolist(), fleet.kbit_s * LINK_SCALE, strict=True)
    capacities = [{"computation": ms, "communication": link} for ms, link in speeds]
    devices.write_text(json.dumps(capacities), encoding="utf-8")
    sessions.write_text(json.dumps(fleet.sessions), encoding="utf-8")
    return {
        "task": OnlySizes(count=count),
        "method": GivenLosses(steps=STEPS, batch_size=BATCH, drop_last=True, shares="uniform"),
        "buffer_size": GOAL,
        "concurrency": GOAL,
        "delays": {"registry": str(devices), "per_pass": {}},
        "network": {"of_devices": True},
        "availability": {"trace": "file", "path": str(sessions)} if has_absences else {},
        "eval": {"every": 0},
    }
