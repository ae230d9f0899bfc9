"""The table of studies/agnews: median and range over the seeds of each arm of a figs.yaml.

python -m bench.original.study studies/agnews/figs_study.yaml
"""

import argparse
from collections import Counter
from collections.abc import Callable, Sequence
from math import inf
from pathlib import Path
from statistics import median

from flame.analysis.run_metrics import LearningRun
from flame.figures.arms import ArmSet
from flame.figures.figs_file import Figs

Measure = Callable[[LearningRun], float | None]


def cell(values: Sequence[float | None], digits: int) -> str:
    """Return median and range. None stands for a target that was never reached."""
    numbers = [inf if value is None else value for value in values]
    middle, low, high = (
        "never" if number == inf else f"{number:.{digits}f}"
        for number in (median(numbers), min(numbers), max(numbers))
    )
    return middle if low == high else f"{middle} ({low} to {high})"


def columns(target: float) -> dict[str, tuple[Measure, int]]:
    """Return what each column measures, and its number of decimals."""

    def scaled(value: int | None, unit: float) -> float | None:
        return None if value is None else value / unit

    return {
        "commits": (lambda run: run.curve["commits"][-1], 0),
        "sustained accuracy": (LearningRun.sustained, 3),
        "last loss": (lambda run: run.curve["loss"][-1], 2),
        f"minutes to {target}": (lambda run: scaled(run.to_reach(target, "time"), 60), 1),
        f"thousand passes to {target}": (
            lambda run: scaled(run.to_reach(target, "passes"), 1e3),
            0,
        ),
        f"MB to {target}": (lambda run: scaled(run.to_reach(target, "bytes"), 1e6), 0),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("file", type=Path)
    figs = Figs(parser.parse_args().file)
    arms = ArmSet(figs, figs.folder / figs.head.runs, {}, blind=False).all
    measures = columns(figs.head.target)
    print(f"| arm | {' | '.join(measures)} |\n|{'---|' * (1 + len(measures))}")
    for arm in arms:
        cells = [cell([*map(measure, arm.runs)], digits) for measure, digits in measures.values()]
        print(f"| {arm.key} | {' | '.join(cells)} |")
    print()
    for arm in arms:
        reasons = Counter(
            why for run in arm.runs for why in run.rounds.filter("committed")["reason"]
        )
        print(f"{arm.key}: {len(arm.runs)} seeds; commits by rule: {dict(reasons)}")


if __name__ == "__main__":
    main()
