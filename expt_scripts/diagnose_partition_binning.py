#!/usr/bin/env python3
"""Shows how skewed the classes of clients, bins and cohorts are, and what it costs."""

import argparse
from pathlib import Path

from start import above_zero, start


def main() -> None:
    """Print skews and rank correlations, and draw two figures.

    One shows the class shares of each client, for each partition. The other shows drops of accuracy
    against the skew of the cohorts.
    """
    from flame.analysis import label_skew
    from flame.analysis.tables import into, markdown
    from flame.figures.script_plots import one, plot_shares, plot_skew

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("run", metavar="RUN", help="a run directory")
    parser.add_argument(
        "--alpha",
        metavar="A",
        type=above_zero,
        action="append",
        default=[],
        help="also show a partition with this alpha; repeatable",
    )
    parser.add_argument(
        "--out",
        metavar="DIR",
        type=Path,
        default=Path("figures/skew"),
        help="folder of the figures (%(default)s)",
    )
    asked = parser.parse_args()
    into(asked.out)
    run = one(asked.run)
    deals = {"as run": label_skew.make_deal(run.run.inherited)} | {
        f"alpha {a:g}": label_skew.make_deal(run.run.inherited, a) for a in asked.alpha
    }
    cohorts = {name: label_skew.cohorts(deal, run.rounds) for name, deal in deals.items()}
    for name, deal in deals.items():
        print(
            name, markdown(label_skew.overview(deal, cohorts[name], run.evaluations)), "", sep="\n"
        )
        print(
            *plot_shares(label_skew.clients(deal), asked.out, f"shares-{name.replace(' ', '-')}"),
            sep="\n",
        )
    print(
        *plot_skew(cohorts, label_skew.drops(cohorts["as run"], run.evaluations), asked.out),
        sep="\n",
    )


if __name__ == "__main__":
    start(main)
