"""Every baseline against a reference: `python -m bench.references.conformance [BASELINE ...]`.

It prints the gap between the final models (see README.md), and fails if one is over the bar
without a stated reason. pfl is installed into build/peers at the first call.
"""

import json
import logging
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from bench.peers.launch import LIMIT_S, ROOT, python_of
from bench.references.conformance.comparisons import BAR, COMPARISONS
from bench.references.conformance.plain import rounds_of
from bench.references.conformance.runs import simulate
from bench.references.conformance.work import Weights, gap


def on_pfl(wanted: list[tuple[str, list[list[int]]]]) -> list[Weights]:
    """Return the final weights of pfl's algorithms, each given with its rounds."""
    if not wanted:
        return []
    command = [python_of("pfl"), "-m", "bench.references.conformance.on_pfl"]
    done = subprocess.run(
        command,
        input=json.dumps(wanted),
        capture_output=True,
        text=True,
        cwd=ROOT,
        timeout=LIMIT_S,
        check=False,
    )
    if done.returncode:
        sys.exit(f"pfl has failed:\n{done.stderr[-2000:]}")
    return [*map(np.array, json.loads(done.stdout))]


def main(names: list[str]) -> int:
    """Print a row for each comparison."""
    logging.disable(logging.WARNING)  # Flower reports every round
    chosen = [row for row in COMPARISONS if not names or row.baseline in names]
    if missing := set(names) - {row.baseline for row in chosen}:
        sys.exit(f"no such baseline: {', '.join(sorted(missing))}")
    with TemporaryDirectory() as runs:
        simulated = [simulate(row.baseline, Path(runs), **row.changes) for row in chosen]
    pairs = [*zip(chosen, simulated, strict=True)]
    for_pfl = [(row, run) for row, run in pairs if isinstance(row.reference, str)]
    of_pfl = iter(on_pfl([(row.reference, rounds_of(run.cycles)) for row, run in for_pfl]))
    failed = False
    for row, run in pairs:
        reference = next(of_pfl) if isinstance(row.reference, str) else row.reference(run.cycles)
        found = gap(run.weights, reference)
        failed |= not (row.differs or found <= BAR)
        changes = json.dumps(row.changes) if row.changes else ""
        print(f"{row.baseline:22} {row.source:17} {found:7.0e}  {row.differs or changes}")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
