"""Prints flame beside the figures of recorded.yaml, in about three CPU minutes.

python -m bench.references.authors [--seeds 1,2,3]
"""

import argparse
import warnings
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryDirectory
from typing import Any

import flame
from bench.references.authors.fleet import RECORDED, fleet_of, fleet_settings
from flame.config.experiments import parse_seeds
from flame.core.time import in_seconds


def figures_of(record: Mapping[str, Any], seed: int) -> dict[str, float]:
    """Simulate the condition of a record, and return every figure that a record may have."""
    count, rounds = record["settings"]["clients"], record["rounds"]
    with TemporaryDirectory() as folder:
        settings = fleet_settings(count, record["absences"], Path(folder)) | record["settings"]
        condition = flame.Condition(**settings, stop={"rounds": rounds}, seed=seed)
        run = flame.run(condition, runs=folder)
        assert run.verdict == "COMPLETED", run.reason
        updates, late = run.frame("accepted").filter("accepted"), run.frame("straggler")
        clients = [int(name[1:]) for name in updates["trainer"]]
        return {
            "seconds of a round": in_seconds(run.frame("agg_round")["stamp_ns"][-1]) / rounds,
            "samples of a participant": fmean(fleet_of(count).sizes[clients]),
            "clients that took part": len(set(clients)),
            "wasted seconds in a round": in_seconds(int(late["work_ns"].sum())) / rounds,
            "stale updates in a round": (updates["staleness"] > 0).sum() / rounds,
            "mean staleness": fmean(updates["staleness"]),
        }


def _with_range(values: Sequence[float]) -> str:
    return f"{fmean(values):.3g} ({min(values):.3g} to {max(values):.3g})"


def main() -> None:
    """Print the table, and the credits."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=parse_seeds, default=[1, 2, 3])
    seeds = parser.parse_args().seeds
    # FedScale charges two passes for any backward pass.
    warnings.filterwarnings("ignore", "`delays.per_pass` charges")
    print("| code, and flame's baseline | figure | recorded | flame | flame over recorded |")
    print("|---|---|---:|---:|---:|")
    for name, record in RECORDED["records"].items():
        runs = [figures_of(record, seed) for seed in seeds]
        title = f"{name}, `{record['settings']['baseline']}`"
        for figure, theirs in record["figures"].items():
            ours = [run[figure] for run in runs]
            ratio = f"{fmean(ours) / fmean(theirs):.2f}"
            cells = (title, figure, _with_range(theirs), _with_range(ours), ratio)
            print(f"| {' | '.join(cells)} |", flush=True)
            title = ""
    print()
    for name, source in (RECORDED["records"] | {"Devices": RECORDED["devices"]}).items():
        print(f"{name}: {source['credit']}")


if __name__ == "__main__":
    main()
