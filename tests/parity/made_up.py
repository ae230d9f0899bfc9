"""Rungs with a given outcome, and the settings of a small run."""

from typing import Any

from flame.store.rundir import RunDir
from parity.run_pair import Pair, Run, Window
from parity.rung import (
    INV,
    LOGICAL,
    Finding,
    Rung,
    passed,
    rung,
)

HOLDS = passed()


def make_rung(
    id: str,
    finding: Finding | Exception = HOLDS,
    *,
    upstream: tuple[str, ...] = (),
    **declared: object,
) -> Rung:
    """Return a rung with a given finding.

    finding: an exception is raised.
    """

    def find(pair: Pair, window: Window) -> Finding:
        """Find it."""
        if isinstance(finding, Exception):
            raise finding
        return finding

    options: dict[str, object] = {
        "name": id.lower(),
        "stage": 0,
        "tier": INV,
        "domain": LOGICAL,
    } | declared
    return rung(id=id, upstream=upstream, **options)(find)  # type: ignore[arg-type]


SHAPE: dict[str, Any] = {
    "clients": 6,
    "buffer_size": 2,
    "concurrency": 4,
    "loop": "async",
    "select": "random",
    "commit": ["agg_goal"],
    "delays": {"values": [1.0, 2.0, 3.5]},
    "stop": {"cycles": 6},
    "task": {"type": "toy", "features": 6, "samples": 24},
}


def sides(real, sim):
    return Pair(Run("real", RunDir(real)), Run("sim", RunDir(sim)))
