"""The numbers that figures and tables derive from the seeds of an arm, for a pin.

Measured times are left out, since no two runs have the same.
"""

from collections.abc import Iterator, Sequence
from math import isfinite
from pathlib import Path

from flame.analysis.measures import MEASURES
from flame.analysis.run_metrics import LearningRun
from flame.analysis.statistics import OverSeeds, band, pooled
from flame.errors import ConfigError
from flame.policies.server_log import BUILT_IN
from flame.store.rundir import RunDir

Numbers = dict[str, list[float | None]]

MEASURED = ("loss_drop_per_compute_h", "server_busy_measured")
CURVES = (("time_s", "score"), ("passes", "loss"))


def figure_numbers(paths: Sequence[Path], target: float, window: int) -> Numbers:
    """Return means over the runs, and their curves. Raises ConfigError if they lack records."""
    runs = [LearningRun(RunDir(path)) for path in paths]
    if not runs or not all(run.evaluations.height and run.activity for run in runs):
        raise ConfigError(
            "measures need runs with evaluations, and with the telemetry level `full`",
            "give a list of such runs",
        )
    for run in runs:
        run.window = window
    seeds = [dict(_of_run(run, target)) for run in runs]
    names = dict.fromkeys(name for seed in seeds for name in seed)
    numbers = {name: [OverSeeds(seed.get(name) for seed in seeds).mean] for name in names}
    for x, y in CURVES:
        for column in band([run.curve for run in runs], x, y):
            numbers[f"{y} over {x}, {column.name}"] = column.to_list()
    for column in runs[0].variance:
        numbers[f"variance within a bin, {column.name}"] = column.to_list()
    numbers["thresholds of the variance"] = [*runs[0].thresholds]
    for name in ("busy", "engagement_s"):
        values, shares = pooled([getattr(run.activity, name) for run in runs])
        numbers[f"{name}, mean and weighted mean"] = [values.mean(), (values * shares).mean()]
    return {name: [*map(_finite, values)] for name, values in numbers.items()}


def _of_run(run: LearningRun, target: float) -> Iterator[tuple[str, float | None]]:
    assert run.activity is not None
    for cost in ("time", "passes", "bytes"):
        yield f"{cost} to target", run.to_reach(target, cost)
    for cost in sorted(run.optional_costs):
        yield f"{cost} at the end", run.curve[cost][-1]
    for name, measure in MEASURES.items():
        if name in BUILT_IN:  # tables have the mean, but users' pins hold the last value
            yield name, run.curve_with(name)[name][-1]
        elif name not in MEASURED:
            yield name, measure.value(run)
    yield from ((f"share of time {name}", share) for name, share in run.activity.shares.items())
    yield from ((f"bytes of {name}", size) for name, size in sorted(run.traffic.items()))
    yield from ((f"commits by {name}", n) for name, n in sorted(run.commits_by_rule.items()))


def _finite(value: float | None) -> float | None:
    return float(value) if value is not None and isfinite(value) else None
