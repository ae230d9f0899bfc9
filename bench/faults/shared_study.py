"""Several jobs run one tuned study, and one of them is killed during a run.

    python -m bench.faults.shared_study [--times 10] [--runs 100]

The others must make each run once, and print the table of a single job, which names the winner.
With `--times 0`, it only counts how often a single job opens the descriptions of its runs.
"""

import argparse
import json
import os
import random
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from flame.analysis.finished_runs import finished_runs

LIMIT_S = 1800
MODULE = """
import datetime, os
import flame, psutil

FLAME_IGNORES = ["KILL_AT", "runs"]
STARTED = datetime.datetime.now()

class Mortal(flame.Policy):
    def choose(self, view, want, state):
        if state == 2 and len(os.listdir("runs")) >= float(os.environ["KILL_AT"]):
            try:
                os.mkdir("killed")
                psutil.Process().kill()
            except FileExistsError:
                pass
        return sorted(view.free)[:want], (state or 0) + 1

    def scores(self, state): ...
"""
SCRIPT = """
import json, sys
import flame

runs, opened = int(sys.argv[1]), []
sys.addaudithook(
    lambda event, about: event == "open" and "condition.json" in str(about[0]) and opened.append(1)
)
results = flame.experiment(
    "fedavg", seeds=range(1, runs // 10 + 1), select="mine:Mortal", clients=3, buffer_size=2,
    concurrency=2, eval={"validation": 0.3}, stop={"rounds": 4}, world=flame.World(checkpoint=1),
    tune={"grid": {"method.lr": [(n + 1) / runs for n in range(runs - runs // 10)]}},
)
print(json.dumps([str(results.table()), len(opened)]))
"""


class SharedOutcome(NamedTuple):
    """The finished runs, and the table and the opened descriptions of each job that ended well."""

    finished: int
    tables: list[str]
    opened: list[int]


def carry_out(folder: Path, runs: int, jobs: int, kill_at: float = float("inf")) -> SharedOutcome:
    """kill_at: the first job that sees so many folders among the runs is killed."""
    (folder / "runs").mkdir(parents=True, exist_ok=True)
    (folder / "mine.py").write_text(MODULE)
    environment = os.environ | {"FLAME_CORES": "1", "KILL_AT": str(kill_at)}
    command = [sys.executable, "-c", SCRIPT, str(runs)]
    with ExitStack() as stack:
        started = []
        for _ in range(jobs):
            job = subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE)
            started.append(stack.enter_context(job))
            stack.callback(job.kill)
        printed = [job.communicate(timeout=LIMIT_S)[0] for job in started]
    ends = [json.loads(text) for text in printed if text]
    finished = len([*finished_runs(folder / "runs")])
    return SharedOutcome(finished, [table for table, _ in ends], [count for _, count in ends])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--times", type=int, default=10)
    parser.add_argument("--runs", type=int, default=100)
    asked, wrong = parser.parse_args(), 0
    with TemporaryDirectory() as folder:
        alone, again = (carry_out(Path(folder, "alone"), asked.runs, 1) for _ in range(2))
        print(*alone.tables)
        print(f"descriptions opened: {alone.opened[0]}, and {again.opened[0]} when all are kept")
        for seed in range(asked.times):
            kill_at = random.Random(seed).randrange(1, asked.runs)
            shared = carry_out(Path(folder, str(seed)), asked.runs, 4, kill_at)
            equal = shared.tables.count(alone.tables[0])
            print(f"killed at {kill_at}: {shared.finished} runs, {equal} of 3 tables are equal")
            wrong += (shared.finished, equal) != (asked.runs, 3)
    return wrong


if __name__ == "__main__":
    sys.exit(main())
