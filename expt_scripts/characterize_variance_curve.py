#!/usr/bin/env python3
"""Shows how the variance V falls within a bin, and when other commit rules would have committed."""

import argparse
from pathlib import Path

from start import RUNS, count, start

RULES = ["cap,max=5", "cap,max=10", "plateau,patience=3,eps=0.15", "plateau,patience=5,eps=0.1"]


def main() -> None:
    """Print the decay of V, the reasons of commits and the alternative rules of each run.

    The decay curves of all runs are drawn in one figure.
    """
    from flame.analysis.tables import markdown
    from flame.analysis.variance_decay import compare_rules, decay, mean_decay, parse, reasons
    from flame.figures.families.variance_decay import VarianceDecay
    from flame.figures.figure_input import Scene
    from flame.figures.script_plots import draw, runs_by_name, with_looks

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("runs", nargs="+", metavar="RUN", help=RUNS)
    parser.add_argument(
        "--bins",
        metavar="N",
        type=count,
        help="only the first N bins of each run, for a like-for-like comparison",
    )
    parser.add_argument(
        "--rule",
        metavar="R",
        action="append",
        help="a commit rule to compare with, such as `variance,threshold=0.3;cap,max=20`;"
        f" repeatable (default: {' | '.join(RULES)})",
    )
    parser.add_argument(
        "--out",
        metavar="DIR",
        type=Path,
        default=Path("figures/variance"),
        help="folder of the figure (%(default)s)",
    )
    asked = parser.parse_args()
    arms, rules = runs_by_name(asked.runs), {rule: parse(rule) for rule in asked.rule or RULES}
    for learned in (each for runs in arms.values() for each in runs):
        curves = decay(learned.rounds, asked.bins)
        tables = (mean_decay(curves), reasons(learned.rounds), compare_rules(curves, rules))
        print(learned.run.label, *(f"{markdown(table)}\n" for table in tables), sep="\n")
    print(
        *draw(
            {"decay": VarianceDecay(bins=asked.bins, least=1)}, Scene(with_looks(arms)), asked.out
        ),
        sep="\n",
    )


if __name__ == "__main__":
    start(main)
