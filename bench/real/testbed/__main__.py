"""Calibrates on a few real runs, and forecasts ten other configurations.

    python -m bench.real.testbed FOLDER [--sites country,world] [--against CHECKOUT] [--plot FILE]

A run takes one to ten minutes and little CPU, so `--jobs` of them run at once, each in namespaces
of its own. Runs that are in FOLDER aren't repeated. Every real run is compared with its twin.
`--against` also calibrates and forecasts the same runs with the flame of another checkout.
"""

import argparse
import json
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import fmean, median, stdev

from rich.console import Console
from scipy.stats import kendalltau

import flame
from bench.real.testbed.far import FAR_SITES, FASTER, FASTER_DOWNLINKS
from bench.real.testbed.plan import CALIBRATION, OTHERS, SITES, Runs, run_all, runs_on
from flame.cli.screens.forecast import calibrate_testbed, show
from flame.launch.pair import compare
from flame.store.rundir import RunDir
from flame.testbed.forecast import DRAWS, forecast, timing_of
from flame.testbed.forecast_report import ForecastRow, plot

MISS = 0.08
"""A forecast that is further off should have had a note."""


def check_twin(run: RunDir) -> str:
    """Return the verdict of a run and its twin, which is kept beside the run."""
    file = run.path.parent / "twin.txt"
    if not file.exists():
        report = compare(run.path, flame.twin(run.path).path)
        file.write_text(f"{report.verdict} with {report.count('FAIL')} failed checks")
    return file.read_text()


def summary(rows: Sequence[ForecastRow], runs: Sequence[RunDir], *, twins: bool) -> str:
    tau = kendalltau(
        *zip(*((r.real_s.median, r.forecast.time_s.median) for r in rows), strict=True)
    )
    pairs = [(row.forecast.time_s, real.time_s) for row in rows for real in row.real]
    errors = [abs(made.median / real - 1) for made, real in pairs]
    inside = sum(made.low <= real <= made.high for made, real in pairs)
    loads = [json.loads((run.path.parent / "site.json").read_text())["load"] for run in runs]
    misses = [row for row in rows if abs(row.error) > MISS]
    widths = [(row.forecast.time_s.high / row.forecast.time_s.low - 1) / 2 for row in rows]
    lines = [
        f"Kendall's tau: {tau.statistic:.2f}",
        f"against single runs: mean {fmean(errors):.1%}, worst {max(errors):.1%}",
        f"in the forecast's range: {inside} of {len(pairs)} runs",
        f"half the width of a range: median {median(widths):.1%}, widest {max(widths):.1%}",
        f"misses over {MISS:.0%}: {len(misses)}, of which with a note:"
        f" {sum(bool(row.forecast.warnings) for row in misses)}",
        f"load: median {median(loads):.1f}, {min(loads):.1f} to {max(loads):.1f}",
    ]
    if twins:
        lines.append(f"twins: {dict(Counter(map(check_twin, runs)))}")
    if len(rows[0].real) > 1:
        spreads = [stdev(each.time_s for each in row.real) / row.real_s.median for row in rows]
        lines.append(f"s.d. of real repeats: mean {fmean(spreads):.1%}, worst {max(spreads):.1%}")
    return "\n".join(lines)


def runs_of(name: str) -> tuple[Runs, Runs]:
    """Return the runs that calibrate a site, and those that test the forecasts."""
    if name in FAR_SITES:
        return FAR_SITES[name].calibration(), FAR_SITES[name].others()
    return runs_on(SITES[name], CALIBRATION), runs_on(SITES[name], OTHERS)


def file_for(title: str, calibrated: Path) -> Path:
    """Return the calibrated file, edited as a user would for a run with faster downlinks."""
    if title != FASTER_DOWNLINKS:
        return calibrated
    content, edited = json.loads(calibrated.read_text()), calibrated.with_stem("faster")
    for host in content["testbed"]["workers"].values():
        host["down_mbit"] = host["down_mbit"] and FASTER * host["down_mbit"]
    edited.write_text(json.dumps(content))
    return edited


def errors_of_checkout(
    checkout: Path,
    folder: Path,
    calibration: Sequence[RunDir],
    runs: Mapping[str, RunDir],
    draws: int,
) -> dict[str, float]:
    """Return the error of another version's forecast of each run."""
    script, file = Path(__file__).with_name("other_version.py"), folder / "other_version.json"
    paths = [run.path for run in calibration], [run.path for run in runs.values()]
    printed = subprocess.check_output(
        [sys.executable, "-P", script, file, str(draws), *paths[0], "--", *paths[1]],
        env=os.environ | {"PYTHONPATH": str(checkout.resolve())},
        cwd=checkout,
    )
    return {
        title: seconds / timing_of(run, None).time_s - 1
        for (title, run), seconds in zip(runs.items(), json.loads(printed), strict=True)
    }


def measure(name: str, asked: argparse.Namespace, out: Console) -> list[ForecastRow]:
    folder, (calibration, others) = asked.folder.resolve() / name, runs_of(name)
    wanted = {
        folder / title / str(repeat): run
        for repeat in range(asked.repeats)
        for title, run in (others if repeat else calibration | others).items()
    }
    runs, file = run_all(wanted, asked.jobs), folder / "testbed.json"
    out.rule(name)
    measured = [runs[folder / title / "0"] for title in calibration]
    calibrate_testbed(measured, file, out, [*calibration])
    rows = [
        ForecastRow(
            title,
            forecast(condition, file_for(title, file), draws=asked.draws),
            [
                timing_of(runs[folder / title / str(repeat)], None)
                for repeat in range(asked.repeats)
            ],
        )
        for title, (_, condition) in others.items()
    ]
    show(rows, out)
    out.print(summary(rows, [*runs.values()], twins=asked.twins))
    if asked.against:
        first = {title: runs[folder / title / "0"] for title in others if title != FASTER_DOWNLINKS}
        errors = errors_of_checkout(asked.against, folder, measured, first, asked.draws)
        sizes = [abs(error) for error in errors.values()]
        out.print(f"{asked.against}: mean {fmean(sizes):.1%}, worst {max(sizes):.1%}")
        out.print(", ".join(f"{title} {error:+.1%}" for title, error in errors.items()))
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--sites", default=",".join([*FAR_SITES, *SITES]))
    parser.add_argument("--repeats", type=int, default=1)
    parser.add_argument("--draws", type=int, default=DRAWS)
    parser.add_argument("--jobs", type=int, default=4)
    parser.add_argument("--twins", action=argparse.BooleanOptionalAction, default=True)
    parser.add_argument("--against", type=Path)
    parser.add_argument("--plot", type=Path)
    asked, out = parser.parse_args(), Console(width=110)
    rows = {name: measure(name, asked, out) for name in asked.sites.split(",")}
    if asked.plot:
        plot(rows, asked.plot)


if __name__ == "__main__":
    main()
