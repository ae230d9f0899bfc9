#!/usr/bin/env python3
"""Finds where two runs first differ, ignoring all times. Same as `flame diff --logical`."""

import sys

from start import start


def main() -> None:
    from parity.reports.diff_command import main as walk

    raise SystemExit(walk(["--logical", *sys.argv[1:]]))


if __name__ == "__main__":
    start(main)
