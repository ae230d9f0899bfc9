"""Measures how many runs open as one table, and finds the best of a sweep in the portal.

    python -m bench.speed.many_runs table [--counts 100,1000] [--repeats 3]
    python -m bench.speed.many_runs portal [--picture FILE]

Both simulate a sweep of 36 runs. `table` fills folders with copies of them that have other seeds,
and opens each folder in a new process. `portal` serves the sweep, and reads the list in Chromium.
"""

import argparse
import json
import re
import shutil
import subprocess
import sys
from itertools import cycle, islice, product
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import process_time

import flame
from bench.manual.portal_picture import WAIT_S, portal_page
from flame.telemetry.checksums import write_checksums

METHODS = {"fedavg": flame.FedAvg, "fedprox": flame.FedProx}
RATES, EPOCHS, SEEDS = (0.01, 0.1, 1.0), (1, 3), (1, 2, 3)


def sweep(folder: Path) -> list[Path]:
    """Simulate the 36 runs, with 20 rounds each."""
    shared = {"clients": 10, "buffer_size": 4, "concurrency": 4, "stop": {"rounds": 20}}
    conditions = [
        flame.Condition(
            baseline=name, method=METHODS[name](lr=lr, epochs=epochs), seed=seed, **shared
        )
        for name, lr, epochs, seed in product(METHODS, RATES, EPOCHS, SEEDS)
    ]
    return [flame.run(condition, run_set="rates", runs=folder).path for condition in conditions]


def fill(folder: Path, originals: list[Path], count: int) -> None:
    """Copy runs, each with a seed of its own, so that all of them count in the table."""
    for seed, original in enumerate(islice(cycle(originals), count)):
        copy = folder / re.sub(r"_s\d+_sim$", f"_s{seed}_sim", original.name)
        shutil.copytree(original, copy, ignore=shutil.ignore_patterns("blobs", "journal"))
        stored = json.loads((copy / "condition.json").read_text())
        stored["condition"]["seed"] = seed
        (copy / "condition.json").write_text(json.dumps(stored))
        write_checksums(copy)


def peak_kb() -> int:
    """Return the peak memory of this process. `ru_maxrss` would start at that of its parent."""
    return int(re.findall(r"VmHWM:\s+(\d+)", Path("/proc/self/status").read_text())[0])


def open_once(folder: Path) -> None:
    """Print CPU seconds and MB of peak memory for opening, without those of the imports."""
    flame.open_runs(min(folder.iterdir())).table(0.85)
    before, begin = peak_kb(), process_time()
    results = flame.open_runs(folder)
    table, finals, curves = results.table(0.85), results.finals(), results.curves()
    assert table.frame["seeds"].sum() == finals.height == curves.height // 20 == len(results)
    peak = peak_kb()
    print(process_time() - begin, (peak - before) / 1e3, peak / 1e3)


def measure_table(folder: Path, originals: list[Path], counts: list[int], repeats: int) -> None:
    """Print medians for each number of runs."""
    print("runs  CPU s  added MB  process MB")
    for count in counts:
        fill(folder / str(count), originals, count)
        command = [
            sys.executable,
            "-m",
            "bench.speed.many_runs",
            "open",
            "--folder",
            folder / str(count),
        ]
        lines = [subprocess.check_output(command, timeout=WAIT_S).split() for _ in range(repeats)]
        seconds, added, whole = (median(map(float, column)) for column in zip(*lines, strict=True))
        print(f"{count:4}  {seconds:5.2f}  {added:8.1f}  {whole:10.0f}", flush=True)


def find_best(runs: Path, picture: Path | None) -> None:
    """Check that the first page of the portal names the settings that `best` finds."""
    with portal_page(runs, "runs=all&arms=1&sort=score", width=1100, height=720) as page:
        page.wait_for_selector(".best")
        lines = page.locator(".best").all_inner_texts()
        if picture is not None:
            page.screenshot(path=picture)
    _, *rows = flame.open_runs(runs).best().table().cells()
    for line, (baseline, lr, epochs, _, score, _) in zip(lines, rows, strict=True):
        expected = f"{baseline} rates: method.lr={float(lr):g} method.epochs={epochs} with {score}"
        assert expected in line, (line, expected)
        print(line)


def main() -> None:
    """Do what the command line asks for."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("what", choices=["table", "portal", "open"])
    parser.add_argument("--counts", default="100,1000")
    parser.add_argument("--repeats", type=int, default=3)
    parser.add_argument("--picture", type=Path)
    parser.add_argument("--folder", type=Path, help="keep the runs here; `open` opens it")
    options = parser.parse_args()
    if options.what == "open":
        open_once(options.folder)
        return
    with TemporaryDirectory() as temporary:
        runs = options.folder or Path(temporary, "runs")
        originals = sorted(runs.glob("*_sim")) or sweep(runs)
        if options.what == "portal":
            find_best(runs, options.picture)
        else:
            counts = [int(count) for count in options.counts.split(",")]
            measure_table(Path(temporary), originals, counts, options.repeats)


if __name__ == "__main__":
    main()
