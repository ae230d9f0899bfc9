"""Times flame and others on the workloads of cross-device papers, for bench/peers/README.md.

    python -m bench.peers.many --write                    everything
    python -m bench.peers.many mlp --against torch pfl    a part

All have one thread, and are compared by CPU time. In synchronous rounds they get the same clients,
and the exit code is 1 if one of them trains another model than the plain loop.
"""

import json
import os
import signal
import sys
from argparse import ArgumentParser, Namespace, RawDescriptionHelpFormatter
from collections.abc import Iterator, Mapping
from statistics import median
from tempfile import TemporaryDirectory

import numpy as np

import flame
from bench.peers.many.task import SameSizes, condition_of
from bench.peers.many.work import FOLDER, POPULATIONS, shared_file
from bench.peers.tables import PAGE, markdown, with_table
from bench.peers.turns import Measured, take_turns

PLAIN, OURS, STACKED = "torch", "flame", "flame:stacked"
OTHERS = {"torch": "plain loop", "pfl": "pfl", "flower": "Flower"}
WITH_STACKS = ("logistic", "fedbuff")
MOST_FLOWER_NODES = 100
"""With a thousand clients in a round, Flower takes too long for this benchmark."""
MOST_GAP = 0.1
"""Only rounding may part the models."""
PHONES, SESSIONS, OFFLINE_S, ONLINE_S = 1000, 60, 7200, 1800


def options() -> Namespace:
    parser = ArgumentParser(description=__doc__, formatter_class=RawDescriptionHelpFormatter)
    parser.add_argument("workloads", nargs="*", default=[*POPULATIONS], help=", ".join(POPULATIONS))
    parser.add_argument("--against", nargs="+", choices=OTHERS, default=[*OTHERS])
    parser.add_argument("--turns", type=int, default=3, help="timed turns of each simulator")
    parser.add_argument("--write", action="store_true", help="put their rows into the page")
    given = parser.parse_args()
    if unknown := {*given.workloads} - {*POPULATIONS}:
        parser.error(f"unknown workload `{min(unknown)}`; use {', '.join(POPULATIONS)}")
    return given


def write_phones() -> None:
    """Write sessions of half an hour on average, with two hours between, as FedScale does."""
    lengths = np.random.default_rng(0).exponential([OFFLINE_S, ONLINE_S], (PHONES, SESSIONS, 2))
    times = np.ceil(lengths.reshape(PHONES, -1)).cumsum(1) - OFFLINE_S / 2
    times = np.maximum(times, np.arange(2 * SESSIONS))
    phones = {
        number: {"active": each[::2], "inactive": each[1::2], "finish_time": each[-1] + 1}
        for number, each in enumerate(times.tolist())
    }
    shared_file("phones.json").write_text(json.dumps(phones))


def write_cohorts(name: str, rounds: int) -> None:
    """Write whom flame selects. That depends on the clients' times, but not on the model."""
    condition = condition_of(name, rounds, SameSizes)
    run = flame.run(condition, runs=shared_file("runs"))
    cohorts = [
        [condition.nodes.index(member["trainer"]) for member in cohort]
        for cohort in run.frame("agg_round")["cohort"]
    ]
    shared_file("cohorts.json").write_text(json.dumps(cohorts))


def measure(name: str, given: Namespace) -> dict[str, Measured]:
    work = POPULATIONS[name]
    others = [each for each in given.against if each != "torch" and work.baseline == "fedavg"]
    if work.cohort > MOST_FLOWER_NODES:
        others = [each for each in others if each != "flower"]
    entries = [PLAIN, OURS, *[STACKED] * (name in WITH_STACKS), *others]
    with TemporaryDirectory() as os.environ[FOLDER]:
        if work.at_work:
            write_phones()
        else:
            write_cohorts(name, (1 + given.turns) * work.rounds)
        return take_turns(name, entries, given.turns, __package__)


def faults(name: str, measured: Mapping[str, Measured]) -> Iterator[str]:
    """Yield who hasn't trained the model of the plain loop."""
    work = POPULATIONS[name]
    first = {key: each.detach().numpy() for key, each in work.model().named_parameters()}

    def moved(entry: str) -> np.ndarray:
        weights = measured[entry].weights
        return np.concatenate([(weights[key] - each).ravel() for key, each in first.items()])

    for entry in () if work.at_work else measured:
        gap = np.linalg.norm(moved(entry) - moved(PLAIN)) / np.linalg.norm(moved(PLAIN))
        print(f"{name}: `{entry}` has the gap {gap:.2g}")
        if not gap < MOST_GAP:
            yield f"{name}: `{entry}` has trained another model: the gap is {gap:.3f}"


def row(name: str, measured: Mapping[str, Measured]) -> dict[str, str]:
    def share(ours: str, theirs: str) -> str:
        if not {ours, theirs} <= measured.keys():
            return ""
        ratios = np.divide(measured[ours].cpu_s, measured[theirs].cpu_s)
        return f"{median(ratios):.2f} ({ratios.min():.2f} to {ratios.max():.2f})"

    plain, ours = measured[PLAIN], measured[OURS]
    return {
        "workload": name,
        "round of the plain loop, s": f"{median(plain.cpu_s) / POPULATIONS[name].rounds:.3g}",
        **{f"of {label}": share(OURS, system) for system, label in OTHERS.items()},
        "stacked, of the plain loop": share(STACKED, PLAIN),
        "peak MB": f"{ours.peak_mb:.0f} / {plain.peak_mb:.0f}",
        "disk MB": f"{ours.disk_mb:.0f}",
    }


def whole_run(name: str, measured: Mapping[str, Measured]) -> dict[str, str]:
    rounds = (1 + len(measured[PLAIN].cpu_s)) * POPULATIONS[name].rounds
    cells = {"workload": name, "rounds": str(rounds)}
    for system, label in ({"flame": "flame"} | OTHERS).items():
        result = measured.get(system)
        cells[label] = f"{result.whole_cpu_s:.1f}" if result else ""
    return cells


def with_row(page: str, table: str, cells: Mapping[str, str]) -> str:
    """Return the page with a new row for one workload in that table."""
    head, rule, new = markdown([cells]).splitlines()
    lines = page.partition(f"<!-- {table} -->")[2].partition("<!-- end -->")[0].strip().splitlines()
    rows = {line.split()[1]: line for line in (*lines[2:], new)}
    ordered = [rows[name] for name in POPULATIONS if name in rows]
    return with_table(page, table, "\n".join([head, rule, *ordered, ""]))


def main(given: Namespace) -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # or suspended processes would stay
    wrong: list[str] = []
    for name in given.workloads:
        measured = measure(name, given)
        found = [*faults(name, measured)]
        for table, cells in (("many", row(name, measured)), ("whole", whole_run(name, measured))):
            print(markdown([cells]), flush=True)
            if given.write and not found:
                PAGE.write_text(with_row(PAGE.read_text(), table, cells))
        wrong += found
    print(*wrong, sep="\n", file=sys.stderr)
    return bool(wrong)


if __name__ == "__main__":
    sys.exit(main(options()))
