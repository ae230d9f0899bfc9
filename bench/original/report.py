"""The table and the figure of the long runs, beside the original system's numbers.

    python -m bench.original.report RUNS_FOLDER FIGURE.png

It takes the newest simulation of each baseline of `original-cpu`, also one that was interrupted.
"""

import sys
from pathlib import Path

import numpy as np
import polars as pl
from safetensors.numpy import load_file

from flame.analysis.learned import LearningRun
from flame.figures import canvas, looks
from flame.telemetry.rundir import RunDir

LOOKS = {
    "fwdllm": looks.REGISTRY["fwdllm"],
    "fwdllm_plus": looks.REGISTRY["fwdllm_plus"],
    "fluxtune": looks.REGISTRY["fluxtune"],
    "fluxtune_simplified": looks.Look("simplified", looks.BLUE, "-", "o"),
}
ORIGINAL = {
    "fluxtune": {139: 0.841},
    # Its notes give 0.80 after 0.59 h, at 508 commits an hour, and the commits between the levels.
    "fluxtune_simplified": {100: 0.558, 230: 0.70, 300: 0.80, 376: 0.84},
}
"""Accuracy by commit in the original system; docs/original.md has the sources."""
LEVELS, START_NORM = (0.80, 0.84), 13.35


def newest_runs(folder):
    runs = map(RunDir, sorted(folder.glob("*_original-cpu_*_sim")))
    newest = {run.condition.baseline: run for run in runs}
    return {name: LearningRun(newest[name]) for name in LOOKS if name in newest}


def model_norm(run):
    tensors = load_file(run.path / "model.safetensors").values()
    return np.linalg.norm(np.concatenate([tensor.ravel() for tensor in tensors]))


def describe(name, learned):
    curve, verdict = learned.curve, learned.run.verdict
    work = learned.run.telemetry.frame("trainer_round").unique("id")
    commits = verdict.commits
    print(f"{name}: {verdict.verdict} after {commits} commits, {verdict.virtual_s:.0f} s modelled")
    print("  " + ", ".join(f"{at}: {score:.3f}" for at, score in curve["commits", "score"].rows()))
    for level in LEVELS:
        reached = curve.filter(pl.col("score") >= level).select("commits", "time_s").head(1)
        for commit, time_s in reached.rows():
            print(f"  first at {level:.2f}: commit {commit}, {time_s / 60:.0f} min modelled")
    reasons = learned.run.telemetry.frame("agg_round").filter("committed")["reason"]
    print("  commits by rule:", dict(reasons.value_counts(sort=True).rows()))
    gradients = work.n_unique(["trainer", "version"])
    print(f"  a commit: {work.height / commits:.0f} updates, {gradients / commits:.0f} gradients")
    differences = work["metrics"].str.json_path_match("$.slope_difference").cast(float).drop_nulls()
    if differences.len():
        rms = (differences**2).mean() ** 0.5
        print(f"  central differences are off by {rms:.1%} of |g| (rms of {differences.len()})")
    norm, step = model_norm(learned.run), learned.run.condition.server_opt
    print(f"  norm {norm:.3f}")
    if step.type == "trust_ratio":
        law = START_NORM * (1 + step.rho**2) ** (commits / 2)
        print(f"  the original's law gives {law:.3f}; ours differs by {norm / law - 1:+.2%}")


def draw(runs, file):
    figure, axes = canvas.panel(2.7)
    figure.set_figwidth(1.5 * looks.COLUMN)
    for name, learned in runs.items():
        look, curve = LOOKS[name], learned.curve
        style = {"color": look.colour, "marker": look.marker}
        axes.plot(
            curve["commits"],
            curve["score"],
            linestyle=look.line,
            markersize=2,
            label=look.name,
            **style,
        )
    for name, points in ORIGINAL.items():
        look = LOOKS[name]
        style = {"color": look.colour, "marker": look.marker, "markerfacecolor": "white"}
        label = f"{look.name} in the original"
        axes.plot([*points], [*points.values()], linestyle="", markersize=5, label=label, **style)
    axes.axhline(LEVELS[-1], color="black", linewidth=0.7, linestyle=(0, (4, 2)), zorder=1)
    axes.set(xlabel="commits", ylabel="accuracy on AG News", xlim=(0, None))
    canvas.legend_above(figure, axes, columns=2)
    canvas.write(figure, file)


if __name__ == "__main__":
    found = newest_runs(Path(sys.argv[1]))
    for baseline, run in found.items():
        describe(baseline, run)
    draw(found, Path(sys.argv[2]))
