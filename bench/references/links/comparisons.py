"""Runs one experiment in flame and in the SimPy model."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

import numpy as np
import polars as pl
from numpy.typing import NDArray

import flame
from bench.references.links import model

LATENCY_S = 0.02
LOOPS: dict[str, dict[str, Any]] = {
    "rounds": {"buffer_size": 100},
    "async": {"buffer_size": 10, "loop": "async", "refill": "at_arrival"},
    "async, at close": {"buffer_size": 10, "loop": "async", "refill": "at_close"},
}


def simulate(folder: Path, size: int, work_s: Sequence[float], **settings: Any) -> flame.Run:
    """Run clients whose downloads and uploads have `size` bytes."""
    condition = flame.Condition(
        task={"type": "surrogate", "parameters": size // 8},
        method={"type": "local_sgd", "steps": 1},
        delays={"values": work_s},
        clients=len(work_s),
        eval={"every": 0},
        **settings,
    )
    return flame.run(condition, flame.World(journal=False, checkpoint=0), runs=folder)


def times_of(run: flame.Run) -> NDArray[np.float64]:
    return np.asarray(run.frame("agg_round")["stamp_ns"].to_numpy() / 1e9)


def error_on_traces(
    folder: Path, down: Sequence[Path], up: Sequence[Path], *, size: int, clients: int, updates: int
) -> float:
    """Return the largest difference in seconds between the arrivals of asynchronous updates."""
    random, offset_s = Random(1), 7.3
    work_s = [round(random.uniform(1, 9), 6) for _ in range(clients)]
    traces = {"down_trace": [*map(str, down)], "up_trace": [*map(str, up)]}
    run = simulate(
        folder,
        size,
        work_s,
        network={"seconds": LATENCY_S, "trace_offset_s": offset_s, **traces},
        concurrency=clients,
        stop={"rounds": updates},
        **LOOPS["async"] | {"buffer_size": 1},
    )
    modelled = [
        model.Client(
            work, *(model.recorded_link(way[i % len(way)], i * offset_s) for way in (down, up))
        )
        for i, work in enumerate(work_s)
    ]
    expected = model.times_of_models(
        modelled, None, size=size, latency=LATENCY_S, goal=1, at_arrival=True, models=updates
    )
    return float(np.abs(times_of(run) - expected).max())


@dataclass(frozen=True)
class Sharing:
    """An experiment on the server's link. The work is lognormal with a median of 10 s.

    load: the seconds that the server's link needs for one transfer of each client at work, over 10.
    line: a client's own bandwidth, as a share of the server's.
    clients: the population, of which `slots` are at work.
    """

    loop: str
    load: float
    line: float
    clients: int = 100
    slots: int = 100
    updates: int = 600
    seed: int = 1
    size: int = 8000

    def compare(self, folder: Path) -> tuple[NDArray[np.float64], float]:
        """Return the relative error of each model's time, and the link's highest use."""
        random, rate = Random(self.seed), self.slots * self.size / (10 * self.load)
        work_s = [round(10 * random.lognormvariate(0, 0.7), 6) for _ in range(self.clients)]
        mbit, loop = rate * 8e-6, LOOPS[self.loop]
        goal = loop["buffer_size"] * self.slots // 100
        wan = {"seconds": LATENCY_S, "server_down_mbit": mbit, "server_up_mbit": mbit}
        run = simulate(
            folder,
            self.size,
            work_s,
            network=wan | {"down_mbit": self.line * mbit, "up_mbit": self.line * mbit},
            concurrency=self.slots,
            stop={"rounds": self.updates // goal},
            seed=self.seed,
            **loop | {"buffer_size": goal},
        )
        down, up = (model.FairLink(rate).behind(self.line * rate) for _ in range(2))
        chosen = run.frame("dispatch")["trainer"]
        clients = [model.Client(work_s[int(name[1:])], down, up) for name in chosen]
        expected = model.times_of_models(
            clients[: self.slots],
            iter(clients[self.slots :]) if self.clients > self.slots else None,
            size=self.size,
            latency=LATENCY_S,
            goal=goal,
            at_arrival=loop.get("refill") == "at_arrival",
            models=self.updates // goal,
        )
        return times_of(run) / expected - 1, highest_rate(run, self.size, LATENCY_S) / rate


def highest_rate(run: flame.Run, size: int, latency_s: float) -> float:
    """Return the most bytes per second that a direction must carry in any window of time.

    It is computed from the records alone: a window must carry the transfers that lie within it.
    """
    stamp, due, up = pl.col("stamp_ns"), pl.col("due_ns"), pl.col("up_ns")
    downloaded = stamp + pl.col("delay_ns") - up - pl.col("work_ns")
    sent = run.frame("dispatch").join(run.frame("straggler").filter("dropped"), "id", "anti")
    highest = 0.0
    for begins, arrives in ((stamp, downloaded), (due - up, due)):
        spans = sent.select(start=begins / 1e9, end=arrives / 1e9 - latency_s).sort("end")
        starts, ends = spans["start"].to_numpy(), spans["end"].to_numpy()
        for start in np.unique(starts):
            within = ends[starts >= start]
            highest = max(highest, (size * np.arange(1, len(within) + 1) / (within - start)).max())
    return highest
