"""A model of 1.8 MB on slow links, with the default limits.

    python -m bench.real.testbed.slow_links FOLDER

Two workers share the server's link for two rounds. That takes seven minutes at 0.3 Mbit/s.
`messages` counts assignments and updates, with those that were sent again. `frames` is the kernel's
count for the server's link: it also has heartbeats, the workers' records, and TCP itself.
"""

import argparse
import json
from pathlib import Path

import polars as pl

from bench.real.testbed.network import Host, Site
from bench.real.testbed.plan import condition_of, run_all
from flame.analysis.tables import markdown
from flame.store.rundir import RunDir

RATES = (0.3, 1.2, 10.0)
FEATURES, UPDATES = 45_000, 4
PAYLOAD = 2 * UPDATES * 40 * FEATURES


def row(mbit: float, run: RunDir) -> dict[str, object]:
    seen, frame = json.loads((run.path.parent / "site.json").read_text()), run.telemetry.frame
    assert run.verdict is not None
    return {
        "Mbit/s": mbit,
        "verdict": run.verdict.verdict,
        "seconds": run.verdict.virtual_s,
        "lost": frame("intrusion").height,
        "silent": sum("silent" in note for note in seen["notes"]),
        "messages / payload": frame("comm")["message_bytes"].sum() / PAYLOAD,
        "frames / payload": seen["frame_bytes"] / PAYLOAD,
        "load": seen["load"],
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    folder, wanted = parser.parse_args().folder, {}
    for mbit in RATES:
        site = Site(Host(mbit, mbit), (Host(100, 100),) * 2, clients=2, queue_ms=200)
        condition = condition_of(site, FEATURES, updates=UPDATES, buffer_size=2, concurrency=2)
        wanted[folder / f"{mbit}"] = site, condition
    runs = run_all(wanted, len(wanted)).values()
    print(markdown(pl.DataFrame(map(row, RATES, runs, strict=True))))


if __name__ == "__main__":
    main()
