"""The guide's job array on a real SLURM, with a pre-emption and a time limit."""

import re
from collections import Counter
from collections.abc import Iterator
from functools import partial
from time import monotonic, sleep

from bench.platforms.trial import LIMIT_S, PlatformTrial

ROUNDS, RUNS = 30, 6
EXPERIMENT = f"""
run_sets:
  main:
    <<: {{task: toy, clients: 10, buffer_size: 5, concurrency: 5, select: "slow:Slow"}}
    stop: {{rounds: {ROUNDS}}}
    baselines: [fedavg]
    seeds: [1, 2, 3]
    tune: {{grid: {{method.lr: [0.01, 0.1, 1.0]}}, seeds: [0]}}
"""
SELECTOR = '''
import os, time, flame

class Slow(flame.Policy):
    """Stands in for a large model. In a job it takes its time, and notes each round."""

    def choose(self, view, want, state):
        if "SLURM_JOB_ID" in os.environ:
            with open("begun.txt", "a") as file:
                print(view.seed, state or 0, file=file)
            time.sleep(3 if os.path.exists("slow") and (state or 0) > 2 else 0)
        return sorted(view.free)[:want], (state or 0) + 1

    def scores(self, state):
        return None
'''
TRIED_ROUNDS = 3
"""A pre-flight check may ask the selector for so many rounds."""


def array(trial: PlatformTrial) -> Iterator[str]:
    trial.install()
    (trial.project / "experiments.yaml").write_text(EXPERIMENT)
    (trial.project / "slow.py").write_text(SELECTOR)
    (trial.project / "study.sh").write_text(trial.example("docs/speed.md", "bash"))
    script, cluster = trial.script("slurm"), trial.setups / "slurm"
    (cluster / "jobs.log").unlink(missing_ok=True)
    try:
        trial.call("bash", script, "start", cluster)
        _submit_twice(trial)
    finally:
        trial.call("bash", script, "stop", cluster)
    states = Counter(
        re.findall(r"Name=study.sh JobState=(\w+)", (cluster / "jobs.log").read_text())
    )
    assert "PREEMPTION" in "".join(log.read_text() for log in trial.project.glob("slurm-*.out"))
    assert states["TIMEOUT"], states
    assert not states["FAILED"], states
    yield f"the jobs ended as {dict(states)}"

    trial.call("flame", "run", "main", "--yes", "--runs", "single")
    shared, single = (trial.call("flame", "table", runs) for runs in ("runs", "single"))
    assert shared == single, (shared, single)
    assert len([*trial.project.glob("runs/2*")]) == RUNS
    yield f"{RUNS} folders for {RUNS} runs, and the table of a single job"

    again = _rounds_begun(trial) - RUNS * (ROUNDS - TRIED_ROUNDS)
    stops = states.total() - states["COMPLETED"]
    assert 0 <= again <= stops, again
    yield f"{again} rounds were begun again after {stops} stops"


def _rounds_begun(trial: PlatformTrial) -> int:
    file = trial.project / "begun.txt"
    lines = file.read_text().splitlines() if file.exists() else []
    return sum(TRIED_ROUNDS <= int(line.split()[1]) < ROUNDS for line in lines)


def _submit_twice(trial: PlatformTrial) -> None:
    slurm = partial(trial.call, "bash", trial.script("slurm"), "do", trial.setups / "slurm")
    until = monotonic() + LIMIT_S

    def has_jobs() -> bool:
        assert monotonic() < until, "the jobs haven't ended"
        sleep(3)
        return bool(slurm("squeue", "--noheader").strip())

    submit = partial(slurm, "sbatch", "--array=1-4", "--cpus-per-task=1", "--mem=3G")
    (trial.project / "slow").touch()
    submit("--time=1", "study.sh")
    while has_jobs() and _rounds_begun(trial) < 9:
        pass
    slurm("sbatch", "--partition=high", "--cpus-per-task=2", "--wrap", "sleep 5")
    while has_jobs():
        pass
    (trial.project / "slow").unlink()
    submit("study.sh")
    while has_jobs():
        pass
