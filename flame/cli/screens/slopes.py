"""Says after a run how far its slopes were from central differences."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from math import sqrt
from pathlib import Path
from statistics import fmean

from rich.console import Console

from flame.analysis.slopes import replaces_central_differences, slope_differences
from flame.store.rundir import RunDir


def show_slope_differences(paths: Iterable[Path], out: Console) -> None:
    """Print a line for each baseline and world whose runs took slopes from the gradient."""
    groups = defaultdict[str, list[RunDir]](list)
    for run in map(RunDir, paths):
        if replaces_central_differences(run.inherited):
            groups[f"{run.condition.baseline}, {run.world.kind}"].append(run)
    for name, runs in groups.items():
        out.print(f"{name}: {_describe(runs)}")


def _describe(runs: Sequence[RunDir]) -> str:
    if any(run.world.level != "full" for run in runs):
        return "only `--level full` records how far slopes are from central differences"
    differences = [difference for run in runs for difference in slope_differences(run)]
    if not differences:
        return "no slope was compared with a central difference; see `estimator.compare_every`"
    typical = sqrt(fmean(difference * difference for difference in differences))
    return (
        f"slopes differ from central differences by {typical:.2%} of the gradient's norm"
        f" (rms of {len(differences)}; at most {max(differences):.2%})"
    )
