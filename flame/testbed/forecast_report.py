"""`flame forecast`: forecasts of an experiment or sweep, and their errors where real runs exist."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from math import inf
from pathlib import Path
from statistics import median

from flame.analysis.finished_runs import finished_runs, tuned_points
from flame.config.condition import Condition
from flame.config.experiments import load, parse_seeds
from flame.config.files.sweeps import describe_point
from flame.config.fingerprint import run_fp
from flame.config.free_runs import check_no_rule, free_patches, is_free
from flame.config.latency import read_testbed
from flame.config.layers import Patch
from flame.errors import ConfigError, unknown
from flame.store.rundir import RunDir
from flame.testbed.forecast import Forecast, Range, Timing, forecast, timing_of
from parity.rungs.outcome import RUN_TIME_TOL

Named = tuple[str, Condition]


@dataclass(frozen=True)
class ForecastRow:
    """A forecast, and the real runs of its condition."""

    name: str
    forecast: Forecast
    real: Sequence[Timing]

    @property
    def real_s(self) -> Range:
        return Range.of([each.time_s for each in self.real])

    @property
    def error(self) -> float:
        """Of the time, as a share of the real one."""
        return self.forecast.time_s.median / self.real_s.median - 1

    @property
    def apart(self) -> float:
        """The share by which the larger of forecast and real run exceeds the smaller one.

        Times count, and so do commits, since a limit on time makes times equal.
        """
        commits = [
            median(each.commits for each in runs) for runs in (self.real, self.forecast.draws)
        ]
        times = [self.real_s.median, self.forecast.time_s.median]
        pairs = [pair for pair in (times, commits) if max(pair) > 0]
        return max((max(pair) / min(pair) - 1 if min(pair) else inf for pair in pairs), default=0.0)

    @property
    def is_wrong(self) -> bool:
        """Whether times are a fifth apart, or commits are."""
        return round(self.apart, 9) >= RUN_TIME_TOL


def conditions_of(
    name: str,
    experiments: Path | None,
    only: Sequence[str] | None,
    seeds: str | None,
    sets: Sequence[str],
    runs: Path = Path("runs"),
) -> list[Named]:
    """Return the conditions of an experiment or a sweep. Raises ConfigError.

    runs: the folder that has the winners, if the experiment tunes itself.
    """
    registry = load(experiments)
    if name in registry.run_sets:
        wanted = None if seeds is None else parse_seeds(seeds)
        points = tuned_points(runs, name, registry)
        for baseline, point in points.items():
            if point is None and (not only or baseline in only):
                what = f"`{baseline}` of `{name}` hasn't been tuned yet"
                raise ConfigError(what, f"first make `flame run {name}`")
        tuned = {baseline: point or {} for baseline, point in points.items()}
        resolve = partial(registry.resolve, name, only=only, seeds=wanted, tuned=tuned)
        flag, own = "flame forecast", [*map(Patch.parse, sets)]
        resolved = resolve(patches=[*free_patches(flag), *own])
        with_model = resolve(patches=[*free_patches(flag, "system_model"), *own])
        check_no_rule(*(each.condition for each in with_model))
        if not all(is_free(each.condition) for each in resolved):
            raise ConfigError(
                "a forecast takes its times from the testbed, but `--set` changes delays or order",
                "remove that, or edit the testbed's file",
            )
        return [(each.condition.baseline, each.condition) for each in resolved]
    if name not in registry.sweeps:
        raise unknown("experiment or sweep", name, [*registry.run_sets, *registry.sweeps], "")
    if only or seeds or sets:
        raise ConfigError(
            "`--only`, `--seeds` and `--set` have no effect on a sweep", "change the sweep itself"
        )
    return [
        (f"{each.condition.baseline} {describe_point(point)}", each.condition)
        for point, each in registry.swept(name)
    ]


def make_rows(
    conditions: Sequence[Named], file: Path, runs: Path, draws: int, target: float | None
) -> list[ForecastRow]:
    """Forecast each condition, and find its real runs on as many workers in `runs`."""
    workers, rows = len(read_testbed(str(file)).workers), []
    known: dict[str, list[RunDir]] = defaultdict(list)
    for run in finished_runs(runs, "real"):
        known[run.run_fp].append(run)
    for name, condition in conditions:
        made = forecast(condition, file, draws=draws, target=target)
        real = [
            timing_of(run, target)
            for run in known[run_fp(made.condition)]
            if min(len(run.world.names), condition.clients) == min(workers, condition.clients)
        ]
        rows.append(ForecastRow(name, made, [each for each in real if each.time_s]))
    return rows


def plot(groups: Mapping[str, Sequence[ForecastRow]], file: Path) -> None:
    """Draw the rows that have real runs. Raises ConfigError."""
    from flame.figures import forecast_plot

    points = {
        name: [(row.real_s, row.forecast.time_s) for row in rows if row.real]
        for name, rows in groups.items()
    }
    forecast_plot.plot(points, file)
