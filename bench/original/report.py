"""What the curve files of the long runs lack: the error of central differences, and the norm.

    python -m bench.original.report RUN...

`flame figs` and `flame table` on the files of studies/original give all other results.
"""

import sys
from pathlib import Path

import numpy as np
from safetensors.numpy import load_file

from flame.store.rundir import RunDir

START_NORM = 13.35


def describe(run):
    print(run.label)
    work = run.telemetry.frame("trainer_round", "id", "metrics").unique("id")
    differences = work["metrics"].str.json_path_match("$.slope_difference").cast(float).drop_nulls()
    if differences.len():
        rms = (differences**2).mean() ** 0.5
        print(f"  central differences are off by {rms:.1%} of |g| (rms of {differences.len()})")
    if not run.ended:
        return
    tensors = load_file(run.path / "model.safetensors").values()
    norm = np.linalg.norm(np.concatenate([tensor.ravel() for tensor in tensors]))
    print(f"  norm {norm:.3f}")
    step = run.condition.server_opt
    if step.type == "trust_ratio":
        shares = np.array([step.rho_at(commits) for commits in range(run.verdict.commits)])
        law = START_NORM * np.sqrt(1 + shares**2).prod()
        print(f"  the original's law gives {law:.3f}; ours differs by {norm / law - 1:+.2%}")


if __name__ == "__main__":
    for path in sys.argv[1:]:
        describe(RunDir(Path(path)))
