"""Measures what clients cost that never work.

    python -m bench.speed.crowds [start] [timing] [--against CHECKOUT] [--repeats N]

start    CPU seconds until the first client can train, with flame's imports. The task has the size
         of StackOverflow: 342 477 owners, 2.9 million sentences, and an LSTM. torch is imported and
         the data are in memory.
timing   FedBuff on the surrogate, with a million clients and a thousand at work, for 10 000
         updates. Gives the updates in a CPU second of the whole `flame.run`, and of its event loop
         alone, and the peak memory.

All settings have their defaults, and torch has one thread. Each measurement has a process of its
own. With `--against`, this checkout and the other one take turns. It needs Linux.
"""

import argparse
import json
import os
import resource
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median
from time import process_time
from typing import Any

HERE = Path(__file__).resolve().parents[2]
ONE_THREAD = dict.fromkeys(("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "POLARS_MAX_THREADS"), "1")
Figures = dict[str, float]
DATA: list[Any] = []
"""What the task of `start` finds in memory."""

SENTENCES = """
import sys
from torch import nn
import flame

class NextToken(nn.Module):
    def __init__(self):
        super().__init__()
        self.embed, self.lstm = nn.Embedding(10_004, 96), nn.LSTM(96, 670, batch_first=True)
        self.head = nn.Sequential(nn.Linear(670, 96), nn.Linear(96, 10_004))

    def forward(self, x):
        return self.head(self.lstm(self.embed(x))[0])

class Sentences(flame.Task):
    def model(self):
        return NextToken()

    def train(self):
        x, y, owners = sys.modules["__main__"].DATA
        return x[:-64], y[:-64], {"owner": owners}

    def test(self):
        x, y, _ = sys.modules["__main__"].DATA
        return x[-64:], y[-64:]
"""


def start(owners: int = 342_477) -> Figures:
    import numpy as np
    import torch

    sizes = np.random.default_rng(0).lognormal(np.log(8), 0.3, owners).round().astype(np.int64)
    owner = np.repeat(np.arange(owners), np.maximum(2, sizes))
    text = torch.randint(10_004, (len(owner) + 64, 21), generator=torch.manual_seed(0))
    DATA.extend([text[:, :-1].contiguous(), text[:, 1:].contiguous(), owner])
    del text
    Path("sentences.py").write_text(SENTENCES)
    begun = process_time()
    marks = _run(
        baseline="fedavg",
        task="sentences:Sentences",
        method={"lr": 0.01, "epochs": 1, "batch_size": 16},
        partition={"type": "column", "by": "owner"},
        trainers=owners,
        goal=10,
        concurrency=10,
        stop={"rounds": 1},
    )
    return {"start, s": marks["assigned"] - begun}


def timing(clients: int = 1_000_000, updates: int = 10_000) -> Figures:
    marks = _run(
        baseline="fedbuff",
        task="surrogate",
        method={"steps": 1},
        trainers=clients,
        goal=10,
        concurrency=1_000,
        delays={"lognormal": {}},
        stop={"accepts": updates},
    )
    return {
        "updates a second, whole run": updates / (marks["ended"] - marks["called"]),
        "updates a second, event loop": updates / (marks["looped"] - marks["assigned"]),
        "memory, MB": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024 / 1e6,
    }


def _run(**settings: Any) -> Figures:
    """Simulate, and return this process's CPU time at some points of the run."""
    import flame
    from flame.runtime.sim import Simulation

    marks: Figures = {}

    def mark_after(method: str, mark: str) -> None:
        def marked(self: Simulation, inner: Any = getattr(Simulation, method)) -> Any:  # noqa: B008
            result = inner(self)
            marks[mark] = process_time()
            return result

        setattr(Simulation, method, marked)

    mark_after("start", "assigned")
    mark_after("run", "looped")
    condition, run = flame.Condition(eval={"every": 0}, **settings), flame.run
    marks["called"] = process_time()
    ended = run(condition, flame.World(pool=0))
    assert ended.verdict == "COMPLETED", ended.reason
    return marks | {"ended": process_time()}


STUDIES = {"start": start, "timing": timing}


def measure(study: str, checkout: Path) -> Figures:
    """Return the figures of one study, from a new process with the flame of this checkout."""
    with tempfile.TemporaryDirectory() as folder:
        printed = subprocess.run(
            [sys.executable, __file__, "--here", study],
            cwd=folder,
            env=os.environ | ONE_THREAD | {"PYTHONPATH": str(checkout.resolve())},
            stdout=subprocess.PIPE,
            check=True,
        ).stdout
    figures: Figures = json.loads(printed.splitlines()[-1])
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("studies", nargs="*", metavar="STUDY", help=", ".join(STUDIES))
    parser.add_argument("--against", type=Path, metavar="CHECKOUT")
    parser.add_argument("--repeats", type=int, default=3)
    parser.add_argument("--here", choices=STUDIES, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if unknown := set(options.studies) - set(STUDIES):
        parser.error(f"unknown study `{min(unknown)}`; choose among {', '.join(STUDIES)}")
    if options.here:
        print(json.dumps(STUDIES[options.here]()))
        return
    checkouts = {"this": HERE} | ({"other": options.against} if options.against else {})
    for study in options.studies or STUDIES:
        turns = [
            {name: measure(study, path) for name, path in checkouts.items()}
            for _ in range(options.repeats)
        ]
        for name in checkouts:
            for what in turns[0][name]:
                values = [turn[name][what] for turn in turns]
                spread = f"({min(values):.1f} to {max(values):.1f})"
                print(f"{study:7}{name:6}{what:30}{median(values):9.1f}  {spread}", flush=True)


if __name__ == "__main__":
    main()
