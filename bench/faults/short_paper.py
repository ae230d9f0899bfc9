"""The paper of figs.yaml, shortened to a few CPU seconds, for `bench.faults.mutants`.

It has the three systems of `comparison` on an excerpt of R8, with absences, and FwdLLM++ once more
on a Raspberry Pi. Its numbers are read off the figures, so it shares no row and no pin with the
gate.
"""

import os
from operator import attrgetter
from pathlib import Path
from typing import Any

import numpy as np
import polars as pl
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.config.experiments import shipped
from flame.config.files.sweeps import patches
from flame.figures.arms import ArmSet
from flame.figures.figs_file import Figs
from flame.figures.figure_input import Scene
from flame.store.rundir import RunDir
from parity.explainer.first_difference import MEASURED

ROOT = Path(__file__).parents[2]
SYSTEMS = ("fwdllm", "fwdllm_plus", "fluxtune")
ROWS, TARGET = 180, 0.5
SHORT = {
    "task.data": "news",
    "task.tokens": 12,
    "method.max_bins": 2,
    "clients": 7,
    "buffer_size": 3,
    "eval.rows": 16,
    "availability": {"trace": "syn_50", "time_scale": 40},
    "stop.rounds": 3,
    "stop.cycles": 36,
    "commit.0.threshold": 1.0,
    "kernels": "float32",
}
OF_THE_HOST = ("run_meta", "resource", "step_timing")
ROUNDING = 1e-4
"""A number has changed if it differs by more than this share."""


def prepare(data: Path) -> None:
    """Write the data set `news`: the first words of some news, so that their lengths differ."""
    corpus = pl.read_parquet(ROOT / "data" / "r8" / "r8_corpus.parquet").sample(ROWS, seed=1)
    words = pl.col("text").str.split(" ").list.head(4 + pl.int_range(ROWS) % 10)
    corpus.select(words.list.join(" "), "label").write_csv(data / "news.csv")
    command = ["data", "prepare", "news", "--text-col", "text", "--label-col", "label"]
    done = CliRunner().invoke(app, [*command, "--file", f"{data}/news.csv", "--into", str(data)])
    assert done.exit_code == 0, done.output


def _shortened(run_set: str, baseline: str, more: dict[str, Any]) -> flame.Condition:
    slots = {"concurrency": 5 if baseline.startswith("fluxtune") else 3}
    changes = patches("the short paper", SHORT | slots | more)
    (found,) = shipped().resolve(run_set, only=[baseline], seeds=[3], patches=changes)
    return found.condition


def simulate(data: Path, runs: Path) -> None:
    """Make the run of each arm, in a folder of its name, unless that is there."""
    os.environ["FLAME_DATA"] = str(data)
    arms = {name: _shortened("comparison", name, {}) for name in SYSTEMS}
    settings = arms["fwdllm_plus"].model_dump(exclude={"delays", "hardware"}, exclude_unset=True)
    arms["device"] = flame.Condition(**settings, hardware=["raspberry_pi_5"])
    for name, condition in arms.items():
        if not (runs / name).exists():
            run = flame.run(condition, runs=runs / name)
            assert run.verdict != "CRASH", run.reason


def simulate_original(data: Path, runs: Path) -> None:
    """Make one commit of `original-cpu`, which needs DistilBERT."""
    os.environ["FLAME_DATA"] = str(data)
    once = {"stop.rounds": 1, "stop.cycles": 3, "eval.every": 1, "kernels": "int16"}
    for name in ("fwdllm", "fluxtune"):
        flame.run(_shortened("original-cpu", name, once), runs=runs)


def records(runs: Path) -> list[dict[str, Any]]:
    """Return all records, without what was measured."""
    lines = (line for run in sorted(runs.glob("*/*_sim")) for line in RunDir(run).telemetry.lines())
    return [
        {name: value for name, value in line["record"].items() if name not in MEASURED}
        for line in lines
        if line["record"]["kind"] not in OF_THE_HOST
    ]


def drawn_numbers(runs: Path) -> np.ndarray:
    """Return the coordinates of all lines, bars and bands. The device stands in for R4."""
    figs = Figs(ROOT / "figs.yaml", TARGET)
    given = {arm: [*runs.glob(f"{arm if arm in SYSTEMS else 'device'}/*_sim")] for arm in figs.arms}
    arms = ArmSet(figs, runs, given, blind=False).all
    found = []
    for figure in filter(attrgetter("of_arms"), figs.figures.values()):  # a row repeats others
        keys = (*SYSTEMS, "fluxtune_r4", getattr(figure, "versus", None))
        shown = [arm for arm in arms if arm.key in keys]
        for axes in figure.draw(Scene(shown, TARGET)).figure.axes:
            found += [line.get_xydata() for line in axes.lines]
            found += [bar.get_bbox().get_points() for bar in axes.patches]
            found += [path.vertices for band in axes.collections for path in band.get_paths()]
    return np.concatenate(found, axis=None)


def differ(one: np.ndarray, other: np.ndarray) -> bool:
    return one.shape != other.shape or not np.allclose(one, other, ROUNDING, 0, equal_nan=True)
