"""Times a job of FluxTune in the experiment `original`, on a GPU. Further flags go to `flame run`.

python -m bench.speed.gpu.fluxtune [--set task.model=FOLDER] [--set method.estimator.chunk=1]
"""

import sys
from contextlib import redirect_stdout
from io import StringIO
from tempfile import TemporaryDirectory

import flame
from flame.cli.entry import call

CYCLES, JOBS = 24, 10
"""The cycles of the run, and the jobs of each."""


def main(*flags: str) -> None:
    with TemporaryDirectory() as runs:
        chosen = [
            "original",
            "--only",
            "fluxtune",
            "--seeds",
            "1",
            "--device",
            "auto",
            "--pool",
            "0",
        ]
        short = ["--set", f"stop.cycles={CYCLES}", "--set", "eval.rows=64", "--yes", "--force"]
        with redirect_stdout(StringIO()):
            call("run", [*chosen, *short, "--runs", runs, *flags])
        [run] = flame.open_runs(runs)
        each = 1000 * run.frame("agg_round")["wall_s"].diff().drop_nulls() / JOBS
        variance = run.frame("agg_round")["variance"][-1]
    spread = f"({each.min():.0f} to {each.max():.0f})"
    print(f"flame {flame.__version__}: {each.median():.1f} ms a job {spread}, variance {variance}")


if __name__ == "__main__":
    main(*sys.argv[1:])
