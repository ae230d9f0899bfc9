"""flame with all its records, in one process."""

import json
import tempfile
from pathlib import Path

from safetensors.torch import load_file

import flame
from bench.peers.job import Job
from bench.peers.many.task import condition_of
from bench.peers.many.work import POPULATIONS
from bench.peers.on_flame import WORLDS
from flame.launch.progress_ui import Ui
from flame.launch.run import RunJob


class Turns(Ui):
    def __init__(self, job: Job) -> None:
        self._job = job

    def closed(self, *_: object) -> None:
        self._job.end_round()


def main(job: Job) -> None:
    condition, world = condition_of(job.name, job.rounds), WORLDS[job.entry]
    run = RunJob(condition, world, runs=Path(tempfile.mkdtemp())).make(Turns(job))
    assert run.verdict == "COMPLETED", run.reason
    if world.executor == "stacked":
        counts = json.loads(run.frame("step_timing")["counts"][-1])
        assert counts.get("stacks"), "stacking has switched itself off"
        assert not counts["unstacked"], "stacks have failed"
    job.report(flame.__version__, load_file(run.path / "model.safetensors"))


if __name__ == "__main__":
    main(Job(POPULATIONS))
