"""Measures work and traffic that a simulation could spend in vain.

python -m bench.speed.waste dropped   CPU time of rounds that drop half their clients, against
                                      rounds that ask only the rest
python -m bench.speed.waste tiny      what it costs tiny jobs that none is computed ahead
python -m bench.speed.waste ray       bytes to Ray's workers: an own algorithm against FedAvg
python -m bench.speed.waste gpu       copies and waits of FluxTune on the stand-in for a GPU
"""

import os
import pickle
import sys
from collections.abc import Callable
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import process_time
from typing import Any
from unittest.mock import patch

import torch

import flame
from bench.peers import models
from bench.peers.launch import private_home
from bench.peers.work import CNN
from flame.runtime.compute.ray_executor import connect

TURNS = 5


class Pictures(flame.Task):
    """The CNN of the benchmarks, on 10 000 random pictures."""

    def model(self) -> torch.nn.Module:
        return CNN()

    def train(self) -> models.Batch:
        return models.pictures(0, (10_000, 1, 28, 28))

    def test(self) -> models.Batch:
        return models.pictures(1, (500, 1, 28, 28))


class Own(flame.Algorithm):
    def fit(self, client: Any) -> None:
        for x, y in client.batches():
            outputs = client.model(x)
            client.step(client.loss(outputs, y) + 0.01 * outputs.square().mean())


def condition(**changes: Any) -> flame.Condition:
    usual = {"baseline": "fedavg", "task": Pictures(), "clients": 40, "stop": {"rounds": 8}}
    usual |= {"method": {"epochs": 2, "batch_size": 50}, "buffer_size": 5, "concurrency": 5}
    return flame.Condition(**usual | changes, delays={"lognormal": {}})


def cpu_seconds(what: flame.Condition, runs: str) -> float:
    begun = process_time()
    assert flame.run(what, runs=runs).verdict == "COMPLETED"
    return process_time() - begun


def print_ratio(one: Callable[[], float], other: Callable[[], float]) -> None:
    other()  # for the imports
    ratios = [one() / other() for _ in range(TURNS)]
    print(f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}, n = {TURNS})")


def dropped(runs: str) -> None:
    print_ratio(
        lambda: cpu_seconds(condition(over_select=2), runs), lambda: cpu_seconds(condition(), runs)
    )


def tiny(runs: str) -> None:
    sizes = {"clients": 200, "buffer_size": 100, "concurrency": 100, "stop": {"rounds": 20}}
    small = condition(task="toy", method={}, over_select=1.3, **sizes)

    def computing_ahead() -> float:
        with patch("flame.runtime.compute.learner.cancels_work", lambda condition: False):
            return cpu_seconds(small, runs)

    print_ratio(lambda: cpu_seconds(small, runs), computing_ahead)


def ray(runs: str) -> None:
    """Counts what this process gives Ray: the stored weights, and the arguments of the tasks."""
    os.environ |= private_home(Path(runs))
    os.environ |= {"RAY_ADDRESS": "local", "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0"}
    module, sent, totals = connect("ray"), [], []
    put, submit = module.put, module.remote_function.RemoteFunction._remote

    def counted_put(value: Any) -> Any:
        sent.append(len(pickle.dumps(value)) if isinstance(value, dict) else 0)
        return put(value)

    def counted_task(self: Any, args: Any = None, *more: Any, **named: Any) -> Any:
        sent.append(len(pickle.dumps(args[-1])))
        return submit(self, args, *more, **named)

    with (
        patch.object(module, "put", counted_put),
        patch.object(module.remote_function.RemoteFunction, "_remote", counted_task),
    ):
        for name, method in {"FedAvg": {"steps": 1}, "an own algorithm": Own(steps=1)}.items():
            sent.clear()
            what = condition(method=method, buffer_size=10, concurrency=10)
            run = flame.run(what, flame.World(executor="ray"), runs=runs)
            totals.append(sum(sent) / run.accepts)
            print(f"{name}: {totals[-1] / 1000:.0f} kB for each update")
    module.shutdown()
    print(f"{totals[1] / totals[0]:.2f}")


def gpu(runs: str) -> None:
    from tests.tasks.pytorch import on_device, stand_in

    with stand_in.registered():
        first, second = on_device.fluxtune_updates(stand_in.NAME)
    print(f"first client of a model version: {first}\nthe next one: {second}")


if __name__ == "__main__":
    commands = {each.__name__: each for each in (dropped, tiny, ray, gpu)}
    if len(sys.argv) != 2 or sys.argv[1] not in commands:
        sys.exit(__doc__)
    with TemporaryDirectory() as folder:
        commands[sys.argv[1]](folder)
