#!/usr/bin/env python3
"""Prints and draws how long each phase of the runs took, as measured."""

import argparse
from pathlib import Path

from start import RUNS, start


def main() -> None:
    """Print a table for each run, and draw the shares of all phases."""
    from flame.analysis.costs.measured_phases import phases
    from flame.analysis.tables import markdown
    from flame.figures.script_plots import plot_phases, runs_by_name

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("runs", nargs="+", metavar="RUN", help=RUNS)
    parser.add_argument(
        "--out",
        metavar="DIR",
        type=Path,
        default=Path("figures/timing"),
        help="folder of the figure (%(default)s)",
    )
    asked = parser.parse_args()
    arms = runs_by_name(asked.runs)
    for learned in (each for runs in arms.values() for each in runs):
        print(
            f"{learned.run.label}, on {learned.device}", markdown(phases(learned.run)), "", sep="\n"
        )
    print(*plot_phases(arms, asked.out), sep="\n")


if __name__ == "__main__":
    start(main)
