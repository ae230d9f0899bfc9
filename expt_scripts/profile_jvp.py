#!/usr/bin/env python3
"""Measures how long the forward-gradient steps of a run take on this machine."""

import argparse

from start import count, start


def main() -> None:
    """Print the time for each number of probes, all in one pass and one by one."""
    import polars as pl

    from flame.analysis.tables import markdown
    from flame.figures.script_plots import one
    from flame.runtime.compute.forward_mode_benchmark import steps

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("run", metavar="RUN", help="a run directory, whose condition is taken")
    parser.add_argument(
        "--probes",
        metavar="P",
        type=count,
        nargs="+",
        default=[1, 2, 5, 10],
        help="numbers of probes (1 2 5 10)",
    )
    parser.add_argument(
        "--bins",
        metavar="N",
        type=count,
        default=5,
        help="number of bins; the median is printed (%(default)s)",
    )
    asked = parser.parse_args()
    rows = list(steps(one(asked.run).run.condition, asked.probes, asked.bins))
    print(
        markdown(
            pl.DataFrame(rows, schema=["probes", "taken", "ms_a_step", "ms_a_probe"], orient="row")
        )
    )


if __name__ == "__main__":
    start(main)
