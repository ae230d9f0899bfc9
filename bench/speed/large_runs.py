"""Measures the memory and the disk of simulations with large models, at the default settings.

python -m bench.speed.large_runs fedavg 11 100          million parameters, commits; 100 clients
python -m bench.speed.large_runs fedavg 11 100 exact    then resumes a copy, and replays it
python -m bench.speed.large_runs scaffold 2 110         1 000 clients

Ten clients take one step for each commit, and all take turns.
"""

import shutil
import sys
import tempfile
from pathlib import Path

import torch
from torch import nn

import flame
from flame.core.progress import Progress
from flame.launch.run import resume
from flame.launch.ui import Ui
from flame.runtime.replay import replay
from flame.system.allocation import peak_memory

CLIENTS = {"fedavg": 100, "scaffold": 1000}


class Wide(flame.Task):
    """A single layer, and random samples."""

    millions: int

    def model(self) -> nn.Module:
        return nn.Linear(1000, 1000 * self.millions, bias=False)

    def train(self) -> tuple[torch.Tensor, torch.Tensor]:
        return torch.randn(2000, 1000), torch.arange(2000) % 1000

    def test(self) -> tuple[torch.Tensor, torch.Tensor]:
        return torch.rand(8, 1000), torch.arange(8)


def size(folder: Path) -> int:
    return sum(each.stat().st_size for each in folder.rglob("*") if each.is_file())


class Watch(Ui):
    """Finds the most disk after a commit, and copies the run as a kill would have left it."""

    def __init__(self, runs: Path, copy_at: int | None) -> None:
        self._runs, self._copy_at, self.most = runs, copy_at, 0

    def started(self, name: str, world: str) -> None:
        self._run, self.copy = self._runs / name, self._runs / "copy" / name

    def closed(self, now_ns: int, wall_s: float, at: Progress, in_flight: int) -> None:
        self.most = max(self.most, size(self._run))
        if at.model_version == self._copy_at:
            shutil.copytree(self._run, self.copy)


def main(method: str, millions: str, commits: str, exact: str = "") -> None:
    condition = flame.Condition(
        task={"type": "bench.speed.large_runs:Wide", "millions": int(millions)},
        method={"type": method.replace("fedavg", "local_sgd"), "steps": 1, "batch_size": 2},
        trainers=CLIENTS[method],
        select="flame.examples.outside.taking_turns:TakingTurns",
        stop={"commits": int(commits)},
    )
    with tempfile.TemporaryDirectory() as runs:
        watch = Watch(Path(runs), int(commits) - 1 if exact else None)
        run = flame.run(condition, runs=runs, ui=watch)
        print(
            f"{run.verdict}, {run.frame('accepted')['trainer'].n_unique()} clients have trained;"
            f" memory {peak_memory() / 1e9:.3f} GB; disk {watch.most / 1e9:.3f} GB on the way,"
            f" {size(run.path) / 1e9:.3f} GB at the end",
            flush=True,
        )
        if exact:
            resumed = resume(watch.copy, condition, flame.World())
            assert resumed.frame("agg_round")["model"].equals(run.frame("agg_round")["model"])
            nodes = replay(resumed.path)
            assert not any(each.difference or each.skipped for each in nodes), nodes
            print(f"resumed with equal models; {sum(n.steps for n in nodes)} steps replay equally")


if __name__ == "__main__":
    main(*sys.argv[1:])
