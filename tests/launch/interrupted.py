"""Simulations that are cut short, and what their folders hold."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

import flame
from flame.config import Condition, World
from flame.runtime.storage import journal
from flame.telemetry.reader import Telemetry

PLAIN: dict[str, Any] = {
    "clients": 10,
    "buffer_size": 3,
    "concurrency": 6,
    "loop": "async",
    "select": "async_oort",
    "method": {
        "type": "forward_gradient",
        "perturb": {"type": "best_of", "probes": 3},
        "up": "seeds",
    },
    "commit": [
        {"type": "variance", "threshold": 0.3},
        {"type": "plateau"},
        {"type": "cap", "max": 4},
    ],
    "rate": "fedbuff",
    "server_opt": {"type": "momentum", "lr": 0.05},
    "payload": {"down": "once_per_version"},
    "task": {"type": "toy", "features": 50},
    "availability": {"trace": "phone_2st", "time_scale": 6000, "abandon_s": 900},
    "awareness": "notified",
    "sizes": {
        "type": "var_tracking",
        "target": 2,
        "step": 1,
        "window": 1,
        "goal_min": 2,
        "goal_max": 4,
    },
    "delays": {"values": [0.15, 0.2, 0.25, 0.25, 0.3, 0.3, 0.4, 0.5, 0.5, 0.6]},
    "stop": {"cycles": 60},
}
"""With all that has a state: a pacer, a plateau, a controller, momentum, beliefs."""
SYNC: dict[str, Any] = PLAIN | {
    "loop": "sync",
    "concurrency": 4,
    "select": {"type": "random", "every": "round"},
    "method": {"type": "forward_gradient", "perturb": "guided", "up": "seeds"},
    "server_opt": {"type": "sgd", "lr": 0.05},
    "staleness": "same_bin",
    "sizes": "static",
    "payload": {"down": "replay"},
}
"""With a log of steps."""
LOCAL: dict[str, Any] = SYNC | {
    "method": {"type": "scaffold", "lr": 0.05},
    "payload": {"down": "once_per_version"},
    "delays": {"values": [0.02, 0.03]},
}
"""With clients that remember."""
CHOOSING: dict[str, Any] = LOCAL | {
    "method": {"type": "local_sgd", "shares": "uniform"},
    "select": "power_of_choice",
    "rate": "refl",
    "changes": [
        {"cycle": 20, "set": {"select": "refl"}},
        {"cycle": 40, "set": {"select": "feddance"}},
    ],
}
"""With answers that are out, forecasts, and what was reported."""
MEASURED = {"wall_s", "phases", "host", "cpu_percent", "rss_bytes"}
MEASURED |= {"duration_s", "asleep_s", "counts"}  # of `step_timing`


class Killed(Exception):
    """Raised where the process would be killed."""


def books(path: Path) -> tuple[list[Any], bytes]:
    """Return the telemetry and the steps of the journal, for comparison.

    Measured values and the run's name are left out.
    """
    lines = Telemetry(path / "telemetry").lines()
    told = [
        [line[name] for name in ("seq", "node", "t_ns", "stamp_ns")]
        + [each for each in line["record"].items() if each[0] not in MEASURED]
        for line in lines
        if line["record"]["kind"] != "resource"
    ]
    return told, (path / "journal" / "sim-1.jsonl").read_bytes().split(b"\n", 1)[1]


@contextmanager
def dying(at: int) -> Iterator[None]:
    """Raise `Killed` at step `at`."""

    def append(self: Any, *args: Any) -> None:
        if self.seq == at:
            raise Killed
        real(self, *args)

    real = journal.Inputs.append
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(journal.Inputs, "append", append)
        yield


def cut_short(condition: Condition, world: World, runs: Path, at: int) -> Path:
    """Return a run that was killed at step `at`, with incomplete last lines."""
    with dying(at):
        done = flame.run(condition, world, runs=runs)
    assert (done.verdict, done.reason.splitlines()[0]) == ("CRASH", "Killed: ")
    for name, torn in (("journal/sim-1.jsonl", b'{"step":'), ("telemetry/sim-1.blocks", b"FLB1")):
        with (done.path / name).open("ab") as file:
            file.write(torn)
    return done.path
