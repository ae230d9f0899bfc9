"""A study that tunes itself, against a plain loop over `flame.run`, and with three kills.

    python -m bench.manual.tuned_study [FOLDER]

Four algorithms have four rates each, and their winners three fresh seeds. `flame run` is killed
with all its processes twice while it tunes, and once after that. Then the file is tuned by time.
Both times, winners and scores must be those of the loop, and no finished run may be repeated.
"""

import os
import signal
import subprocess
import sys
from collections import Counter
from contextlib import chdir, suppress
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryDirectory
from typing import Any
from warnings import simplefilter

import polars as pl
import yaml

import flame
from flame.store.rundir import RunDir
from flame.tasks.task import TaskWarning
from tests.waiting import COMMAND_S, wait_until

NAMES, RATES, SEEDS = ["fedavg", "fedprox", "fedbuff", "scaffold"], [0.03, 0.1, 0.3, 1.0], [1, 2, 3]
TARGET = 0.7
TRAINING: dict[str, float] = {"epochs": 2}
SETTINGS = {
    "task": "flame.examples.algorithms.handwriting:Digits",
    "partition": {"type": "dirichlet", "alpha": 0.5},
    "method": TRAINING,
    "hardware": "phones",
    "network": {},
    "clients": 20,
    "buffer_size": 5,
    "concurrency": 5,
    "eval": {"validation": 0.2},
    "stop": {"rounds": 12},
}
KILLS = (3, 10, 20)
"""After so many finished runs. The first 16 tune."""
COMMAND = [sys.executable, "-m", "flame.cli", "run", "main", "--yes"]


def plain_curve(name: str, rate: float, seed: int) -> pl.DataFrame:
    settings = SETTINGS | {"method": TRAINING | {"lr": rate}}
    condition = flame.Condition(baseline=name, seed=seed, **settings)
    curve: pl.DataFrame = flame.run(condition, runs="loop", resume=True).curve()
    return curve


def time_to_target(curve: pl.DataFrame, column: str) -> float:
    times = curve.filter(pl.col(column) >= TARGET)["time"]
    return times[0] if len(times) else float("inf")


def by_hand(name: str, by: str) -> tuple[Any, ...]:
    """Return an algorithm's winner, its mean score, and its mean time to the target."""

    def rank(rate: float) -> tuple[float, float]:
        curve = plain_curve(name, rate, 0)
        seconds = time_to_target(curve, "validation_score") if by == "time" else 0.0
        return seconds, -curve["validation_score"][-1]

    rate = min(RATES, key=rank)
    curves = [plain_curve(name, rate, seed) for seed in SEEDS]
    seconds = fmean(time_to_target(curve, "score") for curve in curves)
    score = fmean(curve["score"][-1] for curve in curves)
    return name, rate, score, None if seconds == float("inf") else seconds


def kill_after(finished: int) -> None:
    quiet: dict[str, Any] = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    process = subprocess.Popen(COMMAND, start_new_session=True, **quiet)
    try:
        wait_until(lambda: len([*Path("runs").glob("*/verdict.json")]) >= finished, process)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait(COMMAND_S)


def agrees(by: str, kills: tuple[int, ...]) -> bool:
    tune = {"grid": {"method.lr": RATES}, "by": by, "target": TARGET}
    main = {**SETTINGS, "baselines": NAMES, "seeds": SEEDS, "tune": tune}
    Path("experiments.yaml").write_text(yaml.safe_dump({"run_sets": {"main": main}}))
    for finished in kills:
        kill_after(finished)
    subprocess.run(COMMAND, check=True, timeout=COMMAND_S)

    results = flame.open_runs("runs")
    table = results.table(TARGET).frame.select("baseline", "score_mean", "time_s_to_target_mean")
    rows = results.tuned().frame.select("baseline", "chosen").join(table, "baseline").rows()
    is_equal = sorted(rows) == sorted(by_hand(name, by) for name in NAMES)
    runs = [RunDir(file.parent) for file in Path("runs").glob("*/verdict.json")]
    made = Counter(run.run_fp for run in runs if run.verdict and run.verdict.verdict == "COMPLETED")
    repeated = made.total() - len(made)
    print(f"by {by}, {len(kills)} kills: equal to the loop: {is_equal}; repeated runs: {repeated}")
    return is_equal and not repeated


def main(folders: list[str]) -> int:
    simplefilter("ignore", TaskWarning)  # that the times of so small a model are uncertain
    with TemporaryDirectory() as temporary, chdir(folders[0] if folders else temporary):
        checks = [agrees("score", KILLS), agrees("time", ())]
    return int(not all(checks))


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
