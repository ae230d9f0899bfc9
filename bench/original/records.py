"""flame's simulated time beside that of eight runs that FluxTune's authors have recorded.

    python -m bench.original.records [--seeds 1,2,3]

The measurements are from github.com/dhruvsgarg/flame (Apache-2.0), under lib/python/examples:

    simulated   paper_expts_fluxtune/plots/digests/NAME.json, at ab0262a and f5ec90e; one run each
    real        fwdllm/sim_charge_profiles/NAME.yaml, at 2282f4b and 4a75cb7; two and three runs

A model has transcribed them. The digests' uploads are derived from their bytes.
"""

from argparse import ArgumentParser
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from statistics import fmean
from tempfile import TemporaryDirectory
from typing import Any

import flame
from flame.config.experiments import parse_seeds, shipped
from flame.config.layers import merge
from flame.core.time import in_seconds

GOAL = 10
SHARED = {
    "task": {"type": "toy", "samples": 256},
    "partition": {"type": "niid_label", "alpha": 1.0},
    "method": {"estimator": {"type": "from_gradient", "compare_every": 0}},
    "clients": 100,
    "buffer_size": GOAL,
    "concurrency": 30,
    "delays": shipped().run_set("recorded-fluxtune").shared["delays"],
    "eval": {"every": 0},
}
IN_ROUNDS = {"concurrency": GOAL}
WITH_TRANSFERS = {"network": {"seconds": 0.06}}
"""The original's simulation adds 0.12 s to each update of FluxTune."""
COHORT_QUANTILES = [4, 4, 7, 8, 10, 11, 15, 15, 22, 28]
ASSUMED = """\
Assumed: the toy task stands in for DistilBERT, and twenty quantiles for the hundred delays.
A pool of the recorded mean size stands in for a variance gate, and the server takes no time.
The real runs have their launcher's default delays, and their two hours may include joining.
The delays of a13's cohort are inferred from its sessions. No client is ever offline."""


@dataclass(frozen=True)
class RecordedRun:
    """The original took `seconds` for `uploads`, with `pool` of them in a commit."""

    name: str
    system: str
    baseline: str
    pool: int
    uploads: int
    seconds: float
    settings: Mapping[str, Any] = field(default_factory=dict)
    world: str = "simulated"

    def simulated_s(self, seed: int, **changes: Any) -> float:
        """Return the time that flame takes for as many uploads."""
        condition = flame.Condition(
            **merge(SHARED, self.settings) | changes,
            baseline=self.baseline,
            commit=[{"type": "pool_size", "n": self.pool}],
            stop={"cycles": self.uploads // GOAL},
            seed=seed,
        )
        with TemporaryDirectory() as runs:
            run = flame.run(condition, flame.World(level="summary"), runs=runs)
            return in_seconds(run.frame("agg_round")["stamp_ns"][-1])


# fmt: off
RECORDS = (
    RecordedRun("fluxtune", "FluxTune", "fluxtune", 190, 18000, 7198,
                {"delays": {"factor": 0.48}}, "real"),
    RecordedRun("fwdllm_it_unaware", "FwdLLM++", "fwdllm_plus", 100, 3750, 7194,
                IN_ROUNDS | {"delays": {"floor": 7, "factor": 1.63}}, "real"),
    RecordedRun("p1_fluxtune", "FluxTune, later version", "fluxtune_annealed", 50, 10040, 4490,
                WITH_TRANSFERS),
    RecordedRun("a17", "the same, ten uploads a commit", "fluxtune_annealed", 10, 5000, 3092,
                WITH_TRANSFERS),
    RecordedRun("a10", "synchronous FluxTune", "fluxtune_sync", 50, 5100, 31102,
                IN_ROUNDS | {"select": {"every": "commit"}}),
    RecordedRun("p1_fwdllm", "FwdLLM", "fwdllm_paper", 110, 8900, 5526,
                IN_ROUNDS | {"delays": {"factor": 4.78}}),
    RecordedRun("a11", "FedBuff", "fedbuff_forward", 100, 3910, 3084),
    RecordedRun("a13", "FedBuff with a fixed cohort", "fedbuff_forward_lap", 100, 4200, 3367,
                {"clients": 30, "delays": {"values": COHORT_QUANTILES}}),
)
# fmt: on


def print_table(seeds: Sequence[int]) -> None:
    print("| system | its record | uploads | recorded (s) | flame (s) | flame over recorded |")
    print("|---|---|---:|---:|---:|---:|")
    for record in RECORDS:
        times = [record.simulated_s(seed) for seed in seeds]
        mean, low, high = (pick(times) / record.seconds for pick in (fmean, min, max))
        print(
            f"| {record.system} | {record.world}, `{record.name}` | {record.uploads}"
            f" | {record.seconds} | {fmean(times):.0f} | {mean:.2f} ({low:.2f} to {high:.2f}) |",
            flush=True,
        )
    print(f"\nflame's figures are means and ranges, n = {len(seeds)}.\n{ASSUMED}")


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seeds", default="1,2,3", help="each takes about a CPU minute")
    print_table(parse_seeds(parser.parse_args().seeds))
