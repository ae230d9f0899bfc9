"""Times a whole study on all cores, from the start of Python to its table.

    python -m bench.peers.study [--entries torch flame] [--turns 3]

The study has three algorithms and three seeds of the CNN (`work.py`). The simulators take turns, so
that a drift of the machine meets all alike; run nothing else meanwhile. The exit code is 1 if a
table differs from that of the plain loops.
"""

import os
import subprocess
import sys
from argparse import ArgumentParser, RawDescriptionHelpFormatter
from math import isclose
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import perf_counter

from bench.peers.launch import LIMIT_S, ROOT, private_home, python_of

NAMES = {"torch": "plain loops", "flame": "flame", "pfl": "pfl", "flower": "Flower"}
ROWS = 3


def study(entry: str) -> tuple[float, list[float]]:
    """Return the wall seconds of one study in a new folder, and the losses of its table."""
    with TemporaryDirectory() as folder:
        environment = private_home(Path(folder)) | {"PYTHONPATH": str(ROOT)}
        environment |= {"RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0"}  # keeps Ray on the loopback
        environment |= {"NUMBA_CACHE_DIR": folder}  # so that the time includes compiling
        environment.pop("PYTHONDONTWRITEBYTECODE", None)
        command = [python_of(entry), "-m", f"bench.peers.study.on_{entry}"]
        begun = perf_counter()
        done = subprocess.run(
            command,
            cwd=folder,
            env=environment,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        seconds = perf_counter() - begun
    if done.returncode:
        sys.exit(f"{entry} has failed:\n{done.stderr[-3000:]}")
    return seconds, [float(row.split()[-1]) for row in done.stdout.splitlines()[-ROWS:]]


def ratio(turns: list[dict], other: str) -> str:
    if other == "flame" or "flame" not in turns[0]:
        return ""
    ratios = [turn["flame"][0] / turn[other][0] for turn in turns]
    return f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def main() -> int:
    parser = ArgumentParser(description=__doc__, formatter_class=RawDescriptionHelpFormatter)
    parser.add_argument("--entries", nargs="+", choices=NAMES, default=[*NAMES])
    parser.add_argument("--turns", type=int, default=3)
    asked = parser.parse_args()
    for entry in asked.entries:  # install all before any starts
        python_of(entry)
    turns = [{entry: study(entry) for entry in asked.entries} for _ in range(asked.turns)]
    print(f"{len(os.sched_getaffinity(0))} cores, {asked.turns} turns\n")
    print("| simulator | wall time, s | flame takes | losses |\n|---|---|---|---|")
    expected, is_wrong = turns[0][asked.entries[0]][1], False
    for entry in asked.entries:
        seconds, losses = [turn[entry][0] for turn in turns], turns[0][entry][1]
        shown = " ".join(f"{loss:.3f}" for loss in losses)
        print(f"| {NAMES[entry]} | {median(seconds):.1f} | {ratio(turns, entry)} | {shown} |")
        is_wrong |= not all(
            isclose(*both, abs_tol=0.002) for both in zip(losses, expected, strict=True)
        )
    return int(is_wrong)


if __name__ == "__main__":
    sys.exit(main())
