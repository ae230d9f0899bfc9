#!/usr/bin/env python3
"""Draws the score and the loss of finished runs. Same as `flame plot`."""

import sys

from start import start


def main() -> None:
    from flame.cli import main as flame

    sys.argv.insert(1, "plot")
    flame()


if __name__ == "__main__":
    start(main)
