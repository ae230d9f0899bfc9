"""flame's time for a round beside that of twenty real runs of the original FluxTune on CIFAR-10.

    python -m bench.original.cifar [--seeds 1,2,3]

The measurements are from github.com/dhruvsgarg/flame (Apache-2.0), under
lib/python/examples/async_cifar10:

    2025    the markers of the figures in eurosys26_expts/plots/paper, at 6ef1133
    2026    the reports experiments/parity_*.json, at a303d01 and be1d63f; the later ones are from
            its page on parity, at bc02236. A model has transcribed these, and guessed the settings.
"""

from argparse import ArgumentParser
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import fmean
from tempfile import TemporaryDirectory
from typing import Any

import flame
from flame.config.experiments import parse_seeds
from flame.core.time import in_seconds

# fmt: off
CLIENTS_BY_DELAY_S = Counter({
    2: 17, 3: 14, 4: 22, 5: 22, 6: 13, 7: 18, 8: 15, 9: 16, 10: 15, 11: 12, 12: 22, 13: 10, 14: 11,
    15: 9, 16: 10, 17: 7, 18: 9, 19: 6, 20: 3, 21: 9, 22: 7, 23: 6, 24: 3, 25: 1, 26: 2, 27: 3,
    28: 4, 29: 3, 30: 1, 31: 3, 32: 1, 34: 1, 36: 1, 38: 1, 40: 1, 47: 1, 56: 1,
})
# fmt: on
SHARED = {
    "task": {"type": "toy", "samples": 165, "classes": 10},
    "clients": 300,
    "buffer_size": 10,
    "method": {"epochs": 1, "batch_size": 2048},
    "delays": {"values": [*CLIENTS_BY_DELAY_S.elements()]},
    "eval": {"every": 0},
}
OF_2025 = {"select": {"percentile": 30, "epsilon_decay": 0.98}}
"""The constants that the original's selectors had then."""
FELIX = {"baseline": "felix", "concurrency": 30}
ASYNC_OORT = {
    "baseline": "async_oort",
    "concurrency": 30,
    "awareness": "oracular",
    "rate": "fedbuff",
}
OORT = {"baseline": "oort"}
UNAWARE = {"awareness": "none"}
ASSUMED = """\
Assumed: the toy task stands in for the CNN, and all clients have the mean number of samples.
flame's own traces stand in for the recorded ones, and the server takes no time.
In 2026, the clients' data arrived during the run. That is left out."""


@dataclass(frozen=True)
class RecordedPace:
    """Between the two `rounds`, a round of the original took `round_s` on average."""

    system: str
    settings: Mapping[str, Any]
    trace: str
    rounds: tuple[int, int]
    round_s: float

    def simulated_round_s(self, seed: int) -> float:
        """Return the mean time of these rounds in flame."""
        first, last = self.rounds
        condition = flame.Condition(
            **SHARED,
            **self.settings,
            availability={"trace": self.trace},
            stop={"rounds": last},
            seed=seed,
        )
        with TemporaryDirectory() as runs:
            run = flame.run(condition, flame.World(level="summary", pool=0), runs=runs)
            stamps = [0, *run.frame("agg_round").filter("committed")["stamp_ns"]]
        return in_seconds(stamps[last] - stamps[first]) / (last - first)


# The original's `syn_20` is flame's `syn_10`.
RECORDS = (
    RecordedPace("FedDance, 2026", {"baseline": "feddance"}, "syn_0", (0, 464), 30.4),
    RecordedPace("Felix, 2026", FELIX | OF_2025, "syn_0", (0, 626), 4.31),
    RecordedPace("Felix, later in 2026", FELIX, "syn_0", (0, 1403), 3.85),
    RecordedPace("Oort, 2026", OORT | OF_2025, "syn_0", (0, 747), 18.87),
    RecordedPace("Oort, later in 2026", OORT, "syn_0", (0, 1201), 8.99),
    RecordedPace("REFL, 2026", {"baseline": "refl"}, "syn_0", (0, 200), 1.39),
    RecordedPace("Felix, 2025", FELIX | OF_2025, "syn_0", (601, 1201), 4.88),
    RecordedPace("Felix, 2025", FELIX | OF_2025, "syn_10", (601, 1201), 4.78),
    RecordedPace("Felix, 2025", FELIX | OF_2025, "syn_50", (601, 1201), 4.43),
    RecordedPace("Felix, 2025", FELIX | OF_2025, "phone_3st_50", (601, 1201), 4.47),
    RecordedPace("asynchronous Oort, 2025", ASYNC_OORT | OF_2025, "syn_0", (601, 1201), 4.52),
    RecordedPace("asynchronous Oort, 2025", ASYNC_OORT | OF_2025, "syn_10", (601, 1201), 4.52),
    RecordedPace("asynchronous Oort, 2025", ASYNC_OORT | OF_2025, "syn_50", (601, 1201), 4.44),
    RecordedPace("asynchronous Oort, 2025", ASYNC_OORT | OF_2025, "phone_2st", (601, 1201), 5.03),
    RecordedPace("Oort, 2025", OORT | OF_2025, "syn_0", (1, 601), 23.73),
    RecordedPace("Oort, 2025", OORT | OF_2025, "syn_10", (1, 601), 23.07),
    RecordedPace("Oort, 2025", OORT | OF_2025, "syn_50", (1, 601), 24.04),
    RecordedPace("Oort, 2025", OORT | OF_2025, "phone_2st", (1, 601), 20.8),
    RecordedPace("unaware Oort, 2025", OORT | OF_2025 | UNAWARE, "syn_0", (1, 601), 26.63),
    RecordedPace("unaware Oort, 2025", OORT | OF_2025 | UNAWARE, "syn_10", (1, 601), 32.81),
)


def print_table(seeds: Sequence[int]) -> None:
    print("| system | trace | a recorded round (s) | flame over recorded |\n|---|---|---:|---:|")
    near = 0
    for record in RECORDS:
        ratios = [record.simulated_round_s(seed) / record.round_s for seed in seeds]
        near += abs(fmean(ratios) - 1) <= 0.1
        print(
            f"| {record.system} | `{record.trace}` | {record.round_s}"
            f" | {fmean(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}) |",
            flush=True,
        )
    print(f"\n{near} of {len(RECORDS)} are within 10 %.")
    print(f"flame's figures are means and ranges, n = {len(seeds)}.\n{ASSUMED}")


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seeds", default="1,2,3", help="each takes a few CPU minutes")
    print_table(parse_seeds(parser.parse_args().seeds))
