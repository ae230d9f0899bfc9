"""The share of its time that a simulation with 11 million parameters spends on checkpoints."""

from collections.abc import Iterator
from time import perf_counter
from unittest.mock import patch

from bench.platforms.trial import PlatformTrial

ROUNDS = 80
TASK = """
import torch, flame

class Wide(flame.Task):
    def model(self):
        layers = torch.nn.Linear(1000, 11_000), torch.nn.ReLU(), torch.nn.Linear(11_000, 10)
        return torch.nn.Sequential(*layers)

    def train(self):
        x = torch.randn(640, 1000, generator=torch.Generator().manual_seed(0))
        return x, x[:, :10].argmax(1)

    test = train
"""


def share_of_time(trial: PlatformTrial) -> Iterator[str]:
    import flame
    from flame.runtime.storage.checkpoint import SHARE, Checkpoints

    keep, times = Checkpoints.keep, list[float]()

    def timed(*arguments: object) -> bool:
        begun = perf_counter()
        if has_written := keep(*arguments):
            times.append(perf_counter() - begun)
        return has_written

    (file := trial.folder / "wide.py").write_text(TASK)
    sizes = {"clients": 10, "buffer_size": 3, "concurrency": 3, "stop": {"rounds": ROUNDS}}
    method = {"lr": 0.01, "batch_size": 64}
    condition = flame.Condition(baseline="fedavg", task=f"{file}:Wide", method=method, **sizes)
    with patch.object(Checkpoints, "keep", timed):
        run = flame.run(condition, flame.World(pool=0), runs=trial.project)
    share = sum(times) / run.wall_s
    found = f"{len(times)} checkpoints in {run.commits} rounds: {share:.2%} of {run.wall_s:.0f} s"
    assert run.verdict == "COMPLETED", run.reason
    assert share <= SHARE, found
    yield found
