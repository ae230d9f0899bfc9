"""A law: devices and links that are k times slower multiply each time by k, and change no score.

    python -m tests.results.slower_devices 0 100

Each seed draws a study with a target, and runs it at two speeds. The one exception is the guard of
the target, which may end a run that has long stood still.
"""

import random
import sys
import warnings
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

import flame

LOOPS = [
    {"baseline": "fedavg", "clients_per_round": 3},
    {"baseline": "fedavg", "clients_per_round": 2, "over_select": 1.5},
    {"baseline": "fedprox", "clients_per_round": 2, "eval": {"every": 2}},
    {"baseline": "fedbuff", "buffer_size": 2, "concurrency": 4},
    {"baseline": "fedasync", "concurrency": 3},
]


def drawn_study(seed, slower):
    """Return the condition of a seed, with all its times multiplied by `slower`."""
    rng = random.Random(seed)
    clients = rng.randint(5, 12)
    link = {
        "seconds": slower * rng.uniform(0, 0.2),
        "down_mbit": rng.uniform(0.05, 1) / slower,
        "up_mbit": [rng.uniform(0.05, 1) / slower for _ in range(clients)],
    }
    target = {"at_least": rng.uniform(0.75, 0.92), "window": rng.randint(1, 3)}
    return flame.Condition(
        task="toy",
        seed=seed,
        clients=clients,
        partition={"type": "niid_label", "alpha": rng.choice([0.3, 1.0])},
        method={"steps": rng.randint(1, 2), "lr": rng.choice([0.001, 0.03, 0.3])},
        delays={"values": [slower * rng.uniform(0.5, 5) for _ in range(clients)]},
        stop={"rounds": rng.choice([12, 30, 70]), "target": target},
        **rng.choice([{}, {"network": link}]),
        **rng.choice([{}, {"speed_variation": {"sd": 0.3}}]),
        **rng.choice(LOOPS),
    )


def evaluations_without_progress(curve):
    """Count those at the end that gained neither 0.01 in the score nor 1 % in the loss."""
    best, lowest, idle = -1.0, float("inf"), 0
    for score, loss in curve.select("score", "loss").rows():
        idle += 1
        if score >= best + 0.01:
            best, idle = score, 0
        if loss <= lowest * 0.99:
            lowest, idle = loss, 0
    return idle


def check_slower_devices(seed, folder):
    """Raise AssertionError if the study of a seed breaks the law. Returns the slow verdict."""
    slower = random.Random(f"slower {seed}").choice([7, 300, 2500, 40_000])
    fast, slow = (flame.run(drawn_study(seed, k), runs=folder) for k in (1, slower))
    late = slow.curve()
    early = fast.curve().head(late.height)
    results = "rounds", "score", "loss"
    assert late.select(results).rows() == early.select(results).rows()
    assert [*late["time"]] == pytest.approx([*early["time"] * slower], rel=1e-6)
    if slow.verdict == "STALLED":
        assert evaluations_without_progress(late) >= max(30, late.height / 2)
        return slow.verdict
    assert (slow.verdict, slow.commits) == (fast.verdict, fast.commits)
    target = drawn_study(seed, 1).stop.target.at_least
    sooner, later = (
        flame.open_runs(run).table(target, "time").frame["time_to_target_mean"].item()
        for run in (fast, slow)
    )
    assert later == (sooner and pytest.approx(sooner * slower, rel=1e-6))
    return slow.verdict


def main(first, last):
    warnings.simplefilter("ignore")
    broken, stalled = [], 0
    for seed in range(first, last):
        with TemporaryDirectory() as folder:
            try:
                stalled += check_slower_devices(seed, Path(folder)) == "STALLED"
            except AssertionError:
                broken.append(seed)
    print(f"{len(broken)} of {last - first} studies break the law: {broken}")
    print(f"the guard ended {stalled} runs that had long stood still")
    return bool(broken)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
