"""Runs pairs with mistakes in a user's code, and counts those whose line `--trace` shows.

    python -m bench.faults.mistakes [FILE.py ...]

A mistake is a module, by default one of bench/planted/mistakes. Its `settings()` changes the
condition below, and its faulty lines end with `# BUG`. The module `blobs` beside it has the task.
"""

import argparse
import sys
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory

import flame
from flame.errors import ConfigError, TelemetryError

MISTAKES = Path(__file__).resolve().parents[1] / "planted" / "mistakes"
CONDITION = {
    "task": "blobs:Blobs",
    "method": {"type": "fedavg", "lr": 0.2},
    "partition": {"type": "dirichlet", "alpha": 0.5},
    "clients": 8,
    "clients_per_round": 4,
    "stop": {"rounds": 5},
}


def is_shown(file: Path, runs: str) -> bool | None:
    """Print the trace. Returns whether it has a faulty line; None if there is no failed pair."""
    sys.path.append(str(file.parent.resolve()))
    try:
        condition = flame.Condition(**CONDITION | import_module(file.stem).settings())
        pair = flame.pair(condition, runs=runs, wait=False)
    except (ConfigError, TelemetryError) as error:
        print(f"{file.stem}: refused: {error}\n")
        return None
    trace, lines = pair.trace(), enumerate(file.read_text("utf-8").splitlines(), 1)
    found = any(f"{file.name}:{number} " in trace for number, line in lines if "# BUG" in line)
    print(f"{file.stem}: {pair.verdict}, {'' if found else 'NOT '}shown\n{trace}", flush=True)
    return None if pair.passed else found


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("files", nargs="*", type=Path, default=sorted(MISTAKES.glob("*.py")))
    files = [file for file in parser.parse_args().files if "# BUG" in file.read_text("utf-8")]
    with TemporaryDirectory() as runs:
        results = [is_shown(file, runs) for file in files]
    failed = [result for result in results if result is not None]
    print(f"{len(failed)} of {len(files)} pairs failed. The trace shows the line of {sum(failed)}.")


if __name__ == "__main__":
    main()
