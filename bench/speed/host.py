"""Measures what a job costs on the host if the device needs no time, and the start of a run.

    python -m bench.speed.host [--only NAME ...] [--cores 1] [--turns 3] [--trees . OTHER_RELEASE]

No GPU can make a run faster than that. In place of its training, a client reads its batches and
copies a vector, as it would from the device. FluxTune gets losses without any pass. A `start` lasts
from the call of `flame.run` or `flame.experiment` to the first round, and draws 250 MB of data.

Figures are medians of wall times, so run it on idle cores. Each turn starts a process for each
checkout. The exit code is 1 if the records of two checkouts differ in a model, a norm or a digest.
"""

import json
import os
import subprocess
import sys
import warnings
from argparse import SUPPRESS, ArgumentParser, RawDescriptionHelpFormatter
from collections.abc import Callable
from functools import cache, partial
from hashlib import sha256
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import perf_counter
from typing import Any, NamedTuple
from unittest.mock import patch

import numpy as np
import torch
from torch import Tensor, nn

import flame
from flame import networks
from flame.runtime.simulation import Simulation
from flame.tasks.pytorch.objective import Batch

if flame.__version__.startswith("0.14"):  # the release that the figures compare with
    from flame.methods.steps.resident import ResidentSteps as TorchLoop
    from flame.methods.steps.step_loop import Trained

    answer = Trained
else:
    from flame.methods.method import Answer
    from flame.methods.steps.torch_loop import TorchLoop

    def answer(delta: Any, losses: Any, steps: int, x: Any) -> Any:
        return Answer({"delta": delta}, losses, steps=steps, weights=x)


CLIENTS, ROUNDS, LIMIT_S = 40, 6, 600


class Workload(NamedTuple):
    """rows: of a client."""

    model: Callable[[], nn.Module]
    shape: tuple[int, ...]
    rows: int
    batch: int = 32
    epochs: int = 1
    cohort: int = 10


LENET = Workload(partial(networks.cnn, 3, 32, 32, 10), (3, 32, 32), 512, epochs=5)
WORKLOADS = {
    "start-run": LENET,
    "start-study": LENET,
    "lenet": LENET,
    "femnist": Workload(partial(networks.femnist_cnn, 1, 28, 28, 62), (1, 28, 28), 240, 20, 1, 20),
    "resnet18": Workload(partial(networks.resnet18, 3, 10), (3, 32, 32), 512, 64, 2),
    "fluxtune": Workload(partial(nn.Linear, 112_500, 4), (112_500,), 8),  # as many as its adapters
}


def drawn(name: str, count: int) -> tuple[Tensor, Tensor]:
    draws = torch.Generator().manual_seed(count)
    return torch.rand(count, *WORKLOADS[name].shape, generator=draws), torch.arange(count) % 4


class Drawn(flame.Task):
    name: str

    def model(self) -> nn.Module:
        return WORKLOADS[self.name].model()

    def train(self) -> tuple[Tensor, Tensor]:
        return drawn(self.name, CLIENTS * WORKLOADS[self.name].rows)

    def test(self) -> tuple[Tensor, Tensor]:
        return drawn(self.name, 8)


@cache
def noise(size: int) -> Any:
    return 1e-4 * np.random.default_rng(0).standard_normal(size, np.float32)


def descend(self: Any, correction: Any, batches: Any, given: Any, x: Any) -> Any:
    sizes = [each.samples.size for each in batches]
    delta = noise(len(x)).copy()
    delta[:100] *= 1 + given.seed % 100
    return answer(delta, np.ones(sum(sizes), np.float32), len(sizes), x)


def losses_around(self: Batch, theta: Any, probes: Any, h: float) -> Any:
    draws = np.random.default_rng(int(1e6 * abs(probes[0, 0])))
    return 1 + 1e-3 * draws.random((len(probes), 2, self.samples.size), np.float32)


def settings(name: str) -> dict[str, Any]:
    work = WORKLOADS[name]
    chosen: dict[str, Any] = {"task": Drawn(name=name), "clients": CLIENTS, "kernels": "plain"}
    if name == "fluxtune":
        chosen |= {"buffer_size": work.cohort, "concurrency": 30, "stop": {"cycles": ROUNDS}}
        return chosen | {"baseline": name}
    method = {"lr": 0.01, "epochs": work.epochs, "batch_size": work.batch}
    chosen |= {"clients_per_round": work.cohort, "stop": {"rounds": ROUNDS}}
    return chosen | {"baseline": "fedavg", "method": method}


def job_s(name: str, runs: str) -> float:
    condition = flame.Condition(**settings(name), eval={"every": 0}, replay_steps=False)
    rounds = flame.run(condition, runs=runs).frame("agg_round")
    return float(np.median(np.diff(rounds["wall_s"]))) / condition.buffer_size


def start_s(name: str, runs: str) -> float:
    times, start = [perf_counter()], Simulation.start
    shared = {"task": Drawn(name=name), "clients": CLIENTS, "stop": {"rounds": 1}}

    def timed_start(self: Simulation) -> None:
        times.append(perf_counter())
        start(self)

    with patch.object(Simulation, "start", timed_start):
        if name == "start-run":
            flame.run(flame.Condition(baseline="fedavg", clients_per_round=1, **shared), runs=runs)
        else:
            flame.experiment(["fedavg"], seeds=[1], clients_per_round=1, runs=runs, **shared)
    return times[-1] - times[0]


def measure(name: str) -> tuple[float, str]:
    """Return the seconds of a job or of the start, and a digest of the run's numbers."""
    with TemporaryDirectory() as runs:
        seconds = (start_s if name.startswith("start") else job_s)(name, runs)
        [run] = flame.open_runs(runs)
        rounds, jobs = run.frame("agg_round"), run.frame("trainer_round")
        numbers = rounds.select("model", "sent", "variance", "grad_norm"), jobs.select("delta_norm")
        return seconds, sha256(repr([each.rows() for each in numbers]).encode()).hexdigest()


def serve(names: list[str]) -> None:
    warnings.simplefilter("ignore")
    with (
        patch.object(TorchLoop, "descend", descend),
        patch.multiple(Batch, losses_around=losses_around, is_on_gpu=True),
    ):
        if starts := {name: LENET._replace(rows=8) for name in names if name.startswith("start")}:
            with patch.dict(WORKLOADS, starts):
                [*map(measure, starts)]  # with few data, to pay for the imports
        print(json.dumps({name: measure(name) for name in names}))


def in_process(tree: str, names: list[str], cores: int | None) -> dict[str, Any]:
    own = {"PYTHONPATH": str(Path(tree).resolve()), "OMP_NUM_THREADS": "1"}
    command = [sys.executable, __file__, "--serve", "--only", *names]
    if cores:
        command = ["taskset", "--cpu-list", f"0-{cores - 1}", *command]
    said = subprocess.check_output(command, env=os.environ | own, text=True, timeout=LIMIT_S)
    return dict(json.loads(said.splitlines()[-1]))


def main() -> int:
    parser = ArgumentParser(description=__doc__, formatter_class=RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=[*WORKLOADS])
    parser.add_argument("--cores", type=int, help="keep the runs to so many; needs `taskset`")
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--trees", nargs="+", default=[str(Path(__file__).parents[2])])
    parser.add_argument("--serve", action="store_true", help=SUPPRESS)
    asked = parser.parse_args()
    if asked.serve:
        serve(asked.only)
        return 0
    turns = [
        [in_process(tree, asked.only, asked.cores) for tree in asked.trees]
        for _ in range(asked.turns)
    ]
    are_equal = True
    for name in asked.only:
        times = [[1000 * turn[n][name][0] for turn in turns] for n in range(len(asked.trees))]
        digests = {found[name][1] for turn in turns for found in turn}
        are_equal &= len(digests) == 1
        bits = f"bits {digests.pop()[:8]}" if len(digests) == 1 else "BITS DIFFER"
        for tree, ms in zip(asked.trees, times, strict=True):
            spread, ratio = f"({min(ms):.1f} to {max(ms):.1f})", median(ms) / median(times[-1])
            print(f"{name:12}{median(ms):7.1f} ms {spread:18} {ratio:.2f}  {bits}  {tree}")
    return int(not are_equal)


if __name__ == "__main__":
    sys.exit(main())
