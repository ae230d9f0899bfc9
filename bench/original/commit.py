"""CPU time of FluxTune's commits in `original-cpu`, beside the passes of `original`.

    python -m bench.original.commit [COMMITS]

A whole commit of `original` takes about half an hour. So after each commit of `original-cpu` one
literal update is timed, of another client each time, and their mean is multiplied by the number of
updates. The server's time counts only for `original-cpu`. Evaluations are timed on a few rows.
"""

import sys
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryDirectory
from time import process_time

import flame
from flame.config.experiments import load
from flame.core.computations import Evaluate, Work
from flame.launch.progress_ui import Ui
from flame.launch.run import RunJob
from flame.runtime.compute.learner_setup import open_learner
from flame.store.rundir import RunDir

TIMED_ROWS, TEST_ROWS = 64, 7600


def fluxtune(run_set, **evaluation):
    conditions = (resolved.condition for resolved in load().resolve(run_set))
    found = next(condition for condition in conditions if condition.baseline == "fluxtune")
    return found.model_copy(update={"eval": found.eval.model_copy(update=evaluation)})


def cpu_seconds(learner, request):
    started = process_time()
    learner.run(request)
    return process_time() - started


def evaluation_s(learner, run_set):
    """Return the CPU seconds of evaluation for each commit."""
    rule = fluxtune(run_set).eval
    took = cpu_seconds(learner, Evaluate(1, dict(learner.facts.init)))
    return took / TIMED_ROWS * (rule.rows or TEST_ROWS) / rule.every


class InTurn(Ui):
    """Times each commit of a run, and then a literal update."""

    def __init__(self, literal):
        self.literal, self.commits_s, self.updates_s = literal, [], []

    def started(self, name, world):
        self._since = process_time()

    def closed(self, now_ns, wall_s, at, in_flight):
        done = len(self.commits_s)
        if at.model_version == done:
            return
        self.commits_s.append(process_time() - self._since)
        work = Work(self.literal.at_hand[done], 1, done, done, dict(self.literal.facts.init))
        self.updates_s.append(cpu_seconds(self.literal, work))
        print(f"commit {self.commits_s[-1]:.1f} s, literal update {self.updates_s[-1]:.1f} s")
        self._since = process_time()


def main(commits=4):
    literal = open_learner(fluxtune("original", rows=TIMED_ROWS))
    short = fluxtune("original-cpu", every=0)
    short = short.model_copy(update={"stop": short.stop.model_copy(update={"rounds": commits})})
    timer = InTurn(literal)
    with TemporaryDirectory() as runs:
        run = RunJob(short, flame.World(blobs="none"), runs=Path(runs)).make(timer)
        work = RunDir(run.path).telemetry.frame("trainer_round")
    updates, gradients = work.height / commits, work.n_unique(["trainer", "version"]) / commits
    fast_s, literal_s = fmean(timer.commits_s), updates * fmean(timer.updates_s)
    print(f"a commit has {updates:.0f} updates and {gradients:.0f} gradients")
    print(f"training: {fast_s:.1f} against {literal_s:.0f} s, {literal_s / fast_s:.0f} times less")
    fast_s += evaluation_s(open_learner(fluxtune("original-cpu", rows=TIMED_ROWS)), "original-cpu")
    literal_s += evaluation_s(literal, "original")
    print(
        f"with evaluation: {fast_s:.1f} against {literal_s:.0f} s, {literal_s / fast_s:.0f} times"
    )


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
