"""Sites with long round trips, and the runs on them. flame chooses those that calibrate."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

import flame
from bench.real.testbed.network import SIZED_STEPS, Host, Site
from bench.real.testbed.plan import Runs
from flame.config.free_runs import freed
from flame.config.layers import Layer, Patch, stack
from flame.testbed.calibration import needed_runs

FASTER = 4
FASTER_DOWNLINKS = "4 times the downlinks"


@dataclass(frozen=True)
class FarSite:
    """settings: of its usual run, as for `--set`. A model has 160 bytes for each feature."""

    site: Site
    features: int
    settings: Mapping[str, Any]

    def condition(self, changes: Mapping[str, Any]) -> flame.Condition:
        usual = {
            "task": {"type": "toy", "features": self.features, "classes": 20, "samples": 160},
            "method": {"type": SIZED_STEPS, "lr": 0.02, "epochs": 1, "batch_size": 16},
            "select": {"type": "random", "every": "cycle"},
            "partition": {"type": "sizes", "spread": 0.7, "min_samples": 40},
            "clients": self.site.clients,
            "loop": "sync",
            "buffer_size": 4,
            "concurrency": 4,
            "eval": {"rows": 16},
            "stop": {"accepts": 96},
        }
        changed = {**self.settings, **changes}
        patches = [Patch(tuple(path.split(".")), value, path) for path, value in changed.items()]
        return freed(flame.Condition(**stack([Layer("the site", usual)], patches)))

    def calibration(self) -> Runs:
        """Return the runs of `flame calibrate`, whose larger model is twice the usual one."""
        larger = {"task.features": 2 * self.features}
        runs = needed_runs(self.condition({}), len(self.site.workers), larger)
        return {run.name: (self.site, self.condition(run.changes)) for run in runs}

    def others(self) -> Runs:
        changes: dict[str, dict[str, Any]] = {
            "sync K4 C4": {},
            "sync K3 C6": {"buffer_size": 3, "concurrency": 6},
            "async K2 C4": {"loop": "async", "buffer_size": 2},
            "async K4 C8": {"loop": "async", "concurrency": 8},
            "int8": {"payload.up": "int8"},
            "5 epochs": {"method.epochs": 5, "stop.accepts": 64},
            "half the model": {"task.features": self.features // 2},
            "4 times the model": {"task.features": 4 * self.features, "stop.accepts": 64},
            "a quarter of the batch": {"method.batch_size": 4, "loop": "async", "buffer_size": 2},
        }
        runs = {title: (self.site, self.condition(change)) for title, change in changes.items()}
        hosts = [host._replace(down_mbit=FASTER * host.down_mbit) for host in self.site.workers]
        faster = replace(self.site, workers=tuple(hosts))
        return runs | {FASTER_DOWNLINKS: (faster, self.condition({}))}


FAR_SITES = {
    "country": FarSite(
        Site(
            Host(16, 6),
            (
                Host(20, 5, 0.025, 40),
                Host(8, 2, 0.04, 80),
                Host(12, 1.5, 0.02, 130),
                Host(5, 3, 0.045, 200),
            ),
            clients=8,
            queue_ms=150,
            nodelay=False,
        ),
        features=480,
        settings={},
    ),
    "world": FarSite(
        Site(
            Host(25, 10),
            (
                Host(6, 2.5, 0.05, 25),
                Host(15, 3, 0.03, 70),
                Host(4, 4, 0.06, 110),
                Host(30, 6, 0.035, 160),
                Host(10, 2, 0.025, 200),
            ),
            clients=10,
            queue_ms=100,
        ),
        features=700,
        settings={
            "method.step_samples": 10,
            "method.job_samples": 30,
            "method.fixed": 0.1,
            "method.jitter": 0.12,
            "seed": 2,
        },
    ),
    "islands": FarSite(
        Site(
            Host(12, 8),
            (
                Host(10, 1.8, 0.04, 55),
                Host(25, 4, 0.055, 95),
                Host(6, 2.5, 0.03, 150),
                Host(9, 3.5, 0.05, 190),
            ),
            clients=9,
            queue_ms=120,
            nodelay=False,
        ),
        features=580,
        settings={
            "method.step_samples": 6,
            "method.job_samples": 10,
            "method.jitter": 0.1,
            "seed": 3,
        },
    ),
}
