#!/usr/bin/env python3
"""Draws the figures of a paper from finished runs. Same as `flame figs`."""

import sys

from start import start


def main() -> None:
    from flame.cli import main as flame

    sys.argv.insert(1, "figs")
    flame()


if __name__ == "__main__":
    start(main)
