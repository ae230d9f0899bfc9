#!/usr/bin/env python3
"""Draws the standard figures of one run (E1 to E5), and writes summary.json."""

import argparse
from pathlib import Path

from start import accuracy, start


def main() -> None:
    from flame.figures.script_plots import one, plot_run

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("run", metavar="RUN", type=Path, help="a run directory")
    parser.add_argument("--out", metavar="DIR", type=Path, help="instead of RUN/figures")
    parser.add_argument(
        "--target",
        metavar="A",
        type=accuracy,
        help="an accuracy to reach; the figures show the gap to it, and what reaching it cost",
    )
    asked = parser.parse_args()
    learned = one(str(asked.run))
    for file in plot_run(learned, asked.out or learned.run.path / "figures", asked.target):
        print(file)


if __name__ == "__main__":
    start(main)
