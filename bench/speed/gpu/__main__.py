"""Times a round of FedAvg on a GPU, in flame, in a plain loop and in pfl (`pip install pfl`).

    python -m bench.speed.gpu [--sides plain pfl flame ...] [--only NAME ...] [--tf32]

A figure is the median of a run's later rounds, with their range. Earlier ones load libraries, and
in flame they capture graphs; `first` is the sum of those. Only sides that say so evaluate, on
10 000 samples after each round. The digest is that of flame's last model.
"""

import warnings
from argparse import ArgumentParser, RawDescriptionHelpFormatter
from collections.abc import Callable
from functools import partial
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any

import torch

import flame
from bench.speed.gpu.peers import DEVICE, in_pfl, plain
from bench.speed.gpu.workloads import (
    CLIENTS,
    TEST_ROWS,
    WORKLOADS,
    DefaultFit,
    Drawn,
    OwnFit,
    drawn,
)
from flame.runtime.compute.host import processor
from flame.tasks.device import choose_device, release

PEER_ROUNDS, ROUNDS = (1, 3), (4, 5)
"""How many rounds are left out, and how many are timed."""
Timing = tuple[list[float], list[float], str]


def in_flame(name: str, algorithm: Any = None, *, evaluates: bool = False, **more: Any) -> Timing:
    work = WORKLOADS[name]
    local = {"lr": work.lr, "epochs": work.epochs, "batch_size": work.batch}
    method = {**local, "optimizer": dict(work.optimizer)}
    more |= (
        {"method": algorithm(**method)} if algorithm else {"baseline": "fedavg", "method": method}
    )
    condition = flame.Condition(
        task=Drawn(name=name, test_rows=TEST_ROWS) if evaluates else Drawn(name=name),
        clients=CLIENTS,
        clients_per_round=work.cohort,
        stop={"rounds": sum(ROUNDS)},
        eval={"every": int(evaluates)},
        tf32="on" if torch.backends.cudnn.allow_tf32 else "off",
        **more,
    )
    with TemporaryDirectory() as runs:
        run = flame.run(condition, flame.World(device="auto"), runs=runs)
        assert run.verdict == "COMPLETED", run.reason
        rounds = run.frame("agg_round")
    seconds = rounds["wall_s"].diff().fill_null(rounds["wall_s"][0]).to_list()
    return seconds[: ROUNDS[0]], seconds[ROUNDS[0] :], str(rounds["model"][-1])[:8]


def in_peer(peer: Callable[[str, int], list[float]], name: str) -> Timing:
    seconds = peer(name, sum(PEER_ROUNDS))
    return seconds[: PEER_ROUNDS[0]], seconds[PEER_ROUNDS[0] :], ""


SIDES: dict[str, Callable[[str], Timing]] = {
    "plain": partial(in_peer, plain),
    "pfl": partial(in_peer, in_pfl),
    "flame": in_flame,
    "no-graphs": partial(in_flame, replay_steps=False),
    "default-fit": partial(in_flame, algorithm=DefaultFit),
    "own-fit": partial(in_flame, algorithm=OwnFit),
    "plain-evaluating": partial(in_peer, partial(plain, evaluates=True)),
    "flame-evaluating": partial(in_flame, evaluates=True),
}


def main() -> None:
    parser = ArgumentParser(description=__doc__, formatter_class=RawDescriptionHelpFormatter)
    parser.add_argument("--sides", nargs="+", choices=SIDES, default=["plain", "pfl", "flame"])
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=[*WORKLOADS])
    parser.add_argument("--tf32", action="store_true")
    arguments = parser.parse_args()
    warnings.simplefilter("ignore")
    torch.backends.cudnn.allow_tf32 = arguments.tf32
    print(
        f"flame {flame.__version__}, torch {torch.__version__}, {processor(choose_device('auto'))}"
    )
    for name in arguments.only:
        for side in arguments.sides:
            first, timed, digest = SIDES[side](name)
            spread = f"({1000 * min(timed):.0f} to {1000 * max(timed):.0f})"
            figures = f"{1000 * median(timed):8.1f} ms {spread:16} first {sum(first):4.1f} s"
            print(f"{name:11}{side:17}{figures} {digest}", flush=True)
            release(DEVICE)
        drawn.cache_clear()


if __name__ == "__main__":
    main()
