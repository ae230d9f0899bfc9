"""What `estimator: from_gradient` changes, and what a second core gains (docs/fluxtune.md).

    python -m bench.original.slopes exact     # against forward mode, on the model of `original`
    python -m bench.original.slopes charged   # time, passes and bytes against a literal toy run
    python -m bench.original.slopes cores     # a run of `original-cpu` on two cores against one

`exact` and `cores` need `flame data prepare agnews`. Each ends with exit code 1 if its runs differ.
"""

import argparse
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

import flame
from flame.config.experiments import load
from flame.config.layers import Patch
from flame.launch.preflight.run_flags import FIELDS, patches
from flame.methods.forward_gradient.estimators import ForwardAd, FromGradient
from flame.methods.forward_gradient.perturb.random_directions import directions
from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import norm, vector

TOLERANCE = 1e-4
CHARGED = ["time_s", "uploads", "passes", "down_bytes", "up_bytes"]


def condition_of(run_set: str, baseline: str, *settings: str) -> flame.Condition:
    """Return the first condition of a baseline. settings: as for `--set`."""
    changes: list[Patch] = patches(dict.fromkeys(FIELDS), settings)
    return load().resolve(run_set, only=[baseline], patches=changes)[0].condition


def exact(bins: int = 2, probes: int = 3) -> bool:
    """Compare slopes in float32, at weights as far from the start as a long run's."""
    condition = condition_of("original-cpu", "fluxtune", "kernels=plain")
    learner, gaps = open_learner(condition), []
    start = vector(learner.facts.init["theta"])
    theta = start + np.float32(0.02) * directions(0, 1, start.size, "gaussian16")[0]
    for number in range(bins):
        rows = condition.method.bin(learner.task, condition.nodes[number], number)
        objective = learner.task.objective(rows)
        along = directions(1 + number, probes, theta.size, "gaussian16")
        with learner.threads():
            shortcut = FromGradient().measure(objective, theta, along).d
            literal = ForwardAd(chunk=1).measure(objective, theta, along).d
            gaps += [*np.abs(shortcut - literal) / norm(objective.gradient(theta)[1])]
    print(f"{len(gaps)} slopes differ by {min(gaps):.1e} to {max(gaps):.1e} of the gradient's norm")
    return max(gaps) <= TOLERANCE


def charged() -> bool:
    """Compare the costs of whole runs, with time that follows passes and bytes."""
    timing = (
        "delays.per_pass={batch_size: 8}",
        "network={down_mbit: 1, up_mbit: 1}",
        "stop.cycles=60",
    )
    all_equal = True
    for baseline in ("fwdllm", "fwdllm_plus", "fluxtune"):
        for device in ("forward_ad", "central_difference"):
            costs = []
            for estimator in (device, f"{{type: from_gradient, charged_as: {{type: {device}}}}}"):
                setting = f"method.estimator={estimator}"
                with TemporaryDirectory() as folder:
                    condition = condition_of("pairs-toy", baseline, *timing, setting)
                    costs.append(flame.run(condition, runs=Path(folder)).curve().select(CHARGED))
            is_equal = costs[0].equals(costs[1])
            all_equal &= is_equal
            outcome = "equal" if is_equal else f"DIFFERENT from {costs[0].row(-1)}"
            print(f"{baseline}, {device}: {costs[1].row(-1, named=True)}: {outcome}")
    return all_equal


def cores(baseline: str, commits: int) -> bool:
    """Time a run without its start-up. It evaluates as many rows per commit as the whole run."""
    usual = condition_of("original-cpu", baseline).eval
    rows = usual.rows * commits // usual.every
    settings = (f"stop={{rounds: {commits}}}", f"eval.rows={rows}", f"eval.every={commits}")
    condition, seconds, results = condition_of("original-cpu", baseline, *settings), [], []
    for name, pool in (("two cores", "auto"), ("one core", 0)):
        with TemporaryDirectory() as folder:
            run = flame.run(condition, flame.World(pool=pool, blobs="none"), runs=Path(folder))
            results.append((run.frame("agg_round")["model"].to_list(), [*run.curve()["loss"]]))
            counts = run.frame("step_timing")["counts"][0]
            busy = run.curve()["compute_s"][-1] / run.wall_s
        seconds.append(run.wall_s)
        print(f"{name}: {run.wall_s:.1f} s, {3600 * commits / run.wall_s:.0f} commits an hour")
        print(f"  {busy:.2f} processes worked on updates on average; {counts}", flush=True)
    is_equal = results[0] == results[1]
    print(f"{seconds[1] / seconds[0]:.2f} times faster; bits {'equal' if is_equal else 'DIFFER'}")
    return is_equal


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("what", choices=["exact", "charged", "cores"])
    parser.add_argument("--baseline", default="fluxtune_simplified", help="for `cores`")
    parser.add_argument("--commits", type=int, default=4, help="for `cores`")
    given = parser.parse_args()
    if given.what == "cores":
        raise SystemExit(not cores(given.baseline, given.commits))
    raise SystemExit(not {"exact": exact, "charged": charged}[given.what]())


if __name__ == "__main__":
    main()
