"""Twelve runs from Python: `flame.experiment` against a loop over `flame.run`.

    python -m bench.speed.side_by_side [--notebook] [--rounds N]

Each way runs in a new process, as a script without a guard or as a notebook, and is timed from its
first call to its table. The exit code is 1 if their models differ. On two idle cores it takes a
little over a minute. Raise `--rounds` if a run of the loop takes less than three seconds.
"""

import argparse
import json
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

TASK = """
import json
from hashlib import sha256
from time import monotonic

from sklearn.datasets import load_digits
from torch import nn

import flame

x, y = load_digits(return_X_y=True)
x = x.astype("float32").reshape(-1, 1, 8, 8) / 16


class Digits(flame.Task):
    def model(self):
        first, second = nn.Conv2d(1, 32, 3, padding=1), nn.Conv2d(32, 64, 3, padding=1)
        return nn.Sequential(first, nn.ReLU(), second, nn.ReLU(), nn.Flatten(), nn.Linear(4096, 10))

    def train(self):
        return x[:1500], y[:1500]

    def test(self):
        return x[1500:], y[1500:]


names, seeds = ["fedavg", "fedprox", "fedavgm", "scaffold"], [1, 2, 3]
settings = dict(task=Digits(), clients=20, buffer_size=10, concurrency=10)
settings["method"] = {"lr": 0.05, "epochs": 2}
settings["stop"] = {"rounds": ROUNDS}
began = monotonic()
"""
WAYS = {
    "loop": """
conditions = [flame.Condition(baseline=n, seed=seed, **settings) for n in names for seed in seeds]
results = flame.open_runs([flame.run(condition) for condition in conditions])
""",
    "experiment": "results = flame.experiment(names, seeds=seeds, **settings)",
}
REPORT = """
print(results.table())
seconds = monotonic() - began
models = [sha256((path / "model.safetensors").read_bytes()).hexdigest() for path in results.paths]
with open("report.json", "w") as file:
    json.dump([seconds, models], file)
"""
WAIT_S = 1800


def timed(way: str, rounds: int, *, in_notebook: bool) -> tuple[float, list[str]]:
    """Return the wall seconds of one way, and the digests of its models."""
    cells = [TASK.replace("ROUNDS", str(rounds)), WAYS[way], REPORT]
    with TemporaryDirectory() as name:
        folder = Path(name)
        if in_notebook:
            from nbformat import v4, write

            write(v4.new_notebook(cells=[*map(v4.new_code_cell, cells)]), folder / "study.ipynb")
            words = [
                "-m",
                "nbconvert",
                "--execute",
                "--to=notebook",
                "--log-level=ERROR",
                "study.ipynb",
            ]
        else:
            (folder / "study.py").write_text("\n".join(cells))
            words = ["study.py"]
        subprocess.run([sys.executable, *words], cwd=folder, check=True, timeout=WAIT_S)
        seconds, models = json.loads((folder / "report.json").read_text())
    return seconds, models


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--notebook", action="store_true")
    parser.add_argument("--rounds", type=int, default=6)
    given = parser.parse_args()
    (loop_s, expected), (experiment_s, models) = (
        timed(way, given.rounds, in_notebook=given.notebook) for way in WAYS
    )
    print(f"loop        {loop_s:5.1f} s, {loop_s / len(expected):.1f} s a run")
    print(f"experiment  {experiment_s:5.1f} s, {experiment_s / loop_s:.2f} of the loop's")
    print(f"equal models: {sum(map(str.__eq__, models, expected, strict=True))} of {len(expected)}")
    return int(models != expected)


if __name__ == "__main__":
    raise SystemExit(main())
