"""Draws the picture of docs/parity.md: the demo, simulated and with real waits, on idle cores.

python -m bench.manual.pair_picture docs/pair.png
"""

import argparse
from pathlib import Path
from tempfile import TemporaryDirectory

from matplotlib.figure import Figure

import flame
from flame.config.experiments import shipped


def draw(pair: flame.Pair, file: Path) -> None:
    simulated, real = pair.sim.curve(), pair.real.curve()
    figure = Figure(figsize=(7, 2.9), layout="constrained")
    axes = figure.subplots()
    axes.plot(simulated["time_s"], simulated["score"], label="simulated, on a virtual clock")
    axes.plot(real["wall_s"], real["score"], "o", ms=4, label="over MQTT, on the wall clock")
    axes.set(xlabel="time (s)", ylabel="test accuracy")
    axes.set_title("FwdLLM on Reuters news, with ten modelled Raspberry Pis", fontsize="medium")
    axes.spines[["top", "right"]].set_visible(False)
    axes.legend(frameon=False, loc="lower right")
    figure.savefig(file, dpi=120)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", type=Path)
    file = parser.parse_args().file
    with TemporaryDirectory() as runs:
        pair = flame.pair(shipped().resolve("demo")[0].condition, runs=runs)
        print(pair.explain())
        draw(pair, file)
