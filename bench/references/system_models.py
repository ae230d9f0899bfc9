"""The example system models against closed forms. Exits with 1 if one is missed.

python -m bench.references.system_models
"""

import sys
from math import log2
from tempfile import TemporaryDirectory

import numpy as np

import flame
from flame.examples.systems import wireless
from flame.examples.systems.ringmaster import Exponential

CLIENTS = 8


def cell_errors(runs, rounds=12):
    """Return the relative errors of time and joules. The equations are written out again here."""
    settings = wireless.SETTINGS | {"stop": {"rounds": rounds}}
    condition = flame.Condition(method=wireless.Frugal(steps=2, price=0.5), **settings)
    run = flame.run(condition, runs=runs)
    bits = 32 * sum(each.numel() for each in condition.task.model().parameters())
    seconds = joules = 0.0
    for (version,), jobs in run.frame("job").group_by("version"):
        clients = [int(name[1:]) for name in jobs["client"]]
        cycles = np.array([2 * 2e9 * (0.02, 0.04, 0.08)[client % 3] for client in clients])
        work_s = max((2e-28 * (cycles**3).sum() / 0.5) ** (1 / 3), cycles.max() / 2e9)
        seconds += work_s
        joules += (1e-28 * cycles * (cycles / work_s) ** 2).sum()
        for client in clients:
            gain = wireless.gain(condition.seed, client, version)
            times = {p: bits / (1e6 * log2(1 + p * gain / 1e-10)) for p in np.arange(1, 101) / 100}
            power, up_s = min(times.items(), key=lambda each: (each[0] + 0.5) * each[1])
            seconds += up_s
            joules += (power + 0.01 * (len(clients) - 1)) * up_s  # all others wait meanwhile
    return abs(np.array(run.curve()["time", "energy"].row(-1)) / (seconds, joules) - 1)


def round_s(runs, rounds=1000, **settings):
    """Return the mean time of a round and its standard error, if jobs take 1 s on average."""
    condition = flame.Condition(
        system_model=Exponential(),
        method={"steps": 1},
        delays={"values": [1.0]},
        clients=CLIENTS,
        concurrency=CLIENTS,
        eval={"every": 0},
        stop={"rounds": rounds},
        **settings,
    )
    ends = flame.run(condition, runs=runs).frame("agg_round")["stamp_ns"] / 1e9
    lengths = np.diff(ends, prepend=0)
    return lengths.mean(), lengths.std(ddof=1) / rounds**0.5


LAWS = {
    "harmonic number": (
        sum(1 / n for n in range(1, CLIENTS + 1)),
        {"baseline": "fedavg", "buffer_size": CLIENTS},
    ),
    "Little's law": (4 / CLIENTS, {"baseline": "fedbuff", "buffer_size": 4}),
}


def main():
    with TemporaryDirectory() as runs:
        errors = cell_errors(runs)
        print(f"cell: time is off by {errors[0]:.1e}, and joules by {errors[1]:.1e}")
        holds = max(errors) < 1e-6
        for name, (expected, settings) in LAWS.items():
            mean, error = round_s(runs, **settings)
            print(f"{name}: {mean:.3f} +- {error:.3f} s a round, for {expected:.3f}")
            holds &= abs(mean - expected) < 3 * error
    return int(not holds)


if __name__ == "__main__":
    sys.exit(main())
