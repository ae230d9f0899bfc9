#!/usr/bin/env python3
"""Prints how many weights were sent to trainers that already had them."""

import argparse

from start import RUNS, start


def main() -> None:
    import polars as pl

    from flame.analysis.costs.traffic import redundancy
    from flame.analysis.tables import markdown
    from flame.figures.script_plots import runs_by_name

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("runs", nargs="+", metavar="RUN", help=RUNS)
    arms = runs_by_name(parser.parse_args().runs)
    print(
        markdown(
            pl.concat(
                [redundancy(learned.run) for runs in arms.values() for learned in runs],
                how="vertical_relaxed",
            )
        )
    )


if __name__ == "__main__":
    start(main)
