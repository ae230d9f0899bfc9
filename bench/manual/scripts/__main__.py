"""Runs each script with two seeds, and once for real. The seeds must make one row of a table, and
the real run must end with the model of its simulation.

    python -m bench.manual.scripts [NAME ...]
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import flame

HERE = Path(__file__).parent
WITH_ARGPARSE = ("--seed 1", "--seed 2", "--seed 1 --world real")
WITH_HYDRA = ("--multirun seed=1,2", "seed=1 world=real")
EXPECTED = "of the loader from"
"""The only warning that is right: a loader's batch size has no effect."""
SCRIPTS = {
    "classifier": ("main.py", WITH_ARGPARSE),
    "words": ("main.py", WITH_ARGPARSE),
    "federated": ("main.py", WITH_ARGPARSE),
    "template": ("train.py", WITH_HYDRA),
    "baseline": ("-m fedlab.main", WITH_HYDRA),
}


def faults_of(name: str, folder: Path) -> list[str]:
    project = shutil.copytree(HERE / name, folder / name)
    start, calls = SCRIPTS[name]
    env = os.environ | {"PYTHONPATH": str(HERE.parents[2]), "XDG_STATE_HOME": str(folder)}
    for words in calls:
        command = [sys.executable, *start.split(), *words.split()]
        done = subprocess.run(
            command, cwd=project, env=env, capture_output=True, text=True, timeout=900, check=False
        )
        warnings = [line for line in done.stderr.splitlines() if "Warning" in line]
        if done.returncode or not all(EXPECTED in line for line in warnings):
            return [f"`{words}`: {done.stderr[-3000:]}"]
    models = {file.read_bytes() for file in project.glob("runs/*/*_s1_*/model.safetensors")}
    (real,) = project.glob("runs/real/*/verdict.json")
    seeds = flame.open_runs(project / "runs/sim").table().frame["seeds"].to_list()
    holds = {
        f"the rows have {seeds} seeds": seeds == [2],
        "the real run didn't complete": "COMPLETED" in real.read_text(),
        "the real run has another model": len(models) == 1,
    }
    return [fault for fault, is_right in holds.items() if not is_right]


def main() -> int:
    failed = 0
    for name in sys.argv[1:] or SCRIPTS:
        with TemporaryDirectory() as folder:
            faults = faults_of(name, Path(folder))
        failed += bool(faults)
        print(f"{name}: {'; '.join(faults) or 'one row, and equal models'}", flush=True)
    return failed


if __name__ == "__main__":
    sys.exit(main())
