"""flame with all its records, in one process."""

import json
import tempfile
from pathlib import Path

from safetensors.torch import load_file

import flame
from bench.peers.job import Job
from bench.peers.task import Benchmark
from flame.core.progress import Progress
from flame.launch.progress_ui import Ui
from flame.launch.run import RunJob

WORLDS = {
    "flame": flame.World(pool=0),
    "flame:stacked": flame.World(executor="stacked", allow_rounding=True),
    "flame:bare": flame.World(
        executor="stacked", allow_rounding=True, level="summary", journal=False, checkpoint=0
    ),
}


class Timer(Ui):
    """Ends a round."""

    def __init__(self, job: Job) -> None:
        self._job = job

    def closed(self, now_ns: int, wall_s: float, at: Progress, in_flight: int) -> None:
        work = self._job.work
        # The client whose update ends an asynchronous round gets its next work after the commit.
        assert not work.goal or in_flight == work.clients - 1, f"{in_flight} clients are busy"
        self._job.end_round()


def condition_of(job: Job) -> flame.Condition:
    work = job.work
    asynchronous = {"loop": "async", "refill": "at_arrival", "delays": {"lognormal": {}}}
    return flame.Condition(
        task=Benchmark(workload=job.name),
        method=flame.LocalSgd(
            lr=work.lr,
            optimizer={"type": work.optimizer, **work.options},
            steps=work.steps,
            batch_size=work.batch[0],
        ),
        clients=work.clients,
        concurrency=work.clients,
        buffer_size=work.goal or work.clients,
        eval={"every": 0},
        stop={"rounds": job.rounds},
        **(asynchronous if work.goal else {}),
    )


def main(job: Job) -> None:
    """Train."""
    world = WORLDS[job.entry]
    run = RunJob(condition_of(job), world, runs=Path(tempfile.mkdtemp())).make(Timer(job))
    assert run.verdict == "COMPLETED", run.reason
    if world.executor == "stacked":
        counts = json.loads(run.frame("step_timing")["counts"][-1])
        assert counts.get("stacks"), "stacking has switched itself off"
        assert not counts["unstacked"], "stacks have failed"
    job.report(flame.__version__, load_file(run.path / "model.safetensors"))


if __name__ == "__main__":
    main(Job())
