"""Times steps of plain torch on this machine, and counts them, so that its prices can be fitted."""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from statistics import median

import torch
from torch import Tensor, nn
from torch.nn.functional import cross_entropy

from flame.counting.benchmark_models import benchmark_models, inputs_of
from flame.counting.operation_meter import WorkMeter, unfused
from flame.hardware.counts import Counts
from flame.hardware.price_fit import TimedStep
from flame.system.cpu_clocks import process_time
from flame.system.long_loops import track
from flame.tasks.generators import seeded

TURNS = 5
"""All steps are timed so many times over, so that a slow spell of the machine hits each alike."""
FEWEST_TIMES, ENOUGH_S = 2, 0.1
"""In one turn a step is repeated so often, and for so long."""


def time_benchmark(threads: int) -> list[TimedStep]:
    """Return the training step and the forward pass of each benchmark model, with their times."""
    with seeded(0), ExitStack() as undo:
        undo.callback(torch.set_num_threads, torch.get_num_threads())
        torch.set_num_threads(threads)
        calls = [*_benchmark_calls()]
        seconds = median_seconds([call for _, _, call in calls])
        return [
            TimedStep(name, family, counts_of(call), took)
            for (name, family, call), took in zip(calls, seconds, strict=True)
        ]


def _benchmark_calls() -> Iterator[tuple[str, str, Callable[[], None]]]:
    for model in benchmark_models():
        module, batch = model.build(), inputs_of(model)
        for name, step in (("training", training_step), ("forward", forward_pass)):
            yield f"{model.shape} {name}", model.family, partial(step, module, *batch)


def median_seconds(steps: Sequence[Callable[[], object]]) -> list[float]:
    turns = [step for _ in range(TURNS) for step in steps]
    times = [seconds_of(step) for step in track(turns, "timing steps", len(turns))]
    return [median(times[place :: len(steps)]) for place in range(len(steps))]


def training_step(module: nn.Module, x: Tensor, y: Tensor) -> None:
    cross_entropy(module(x), y).backward()  # type: ignore[no-untyped-call]
    plain_update(module)


@torch.no_grad()
def plain_update(module: nn.Module) -> None:
    for parameter in module.parameters():
        if parameter.grad is not None:
            parameter.add_(parameter.grad, alpha=-1e-6)
            parameter.grad = None


@torch.no_grad()
def forward_pass(module: nn.Module, x: Tensor, y: Tensor) -> None:
    cross_entropy(module(x), y)


def counts_of(step: Callable[[], object]) -> Counts:
    meter = WorkMeter()
    with unfused(), meter:
        step()
    return meter.take()


def seconds_of(step: Callable[[], object]) -> float:
    """With one thread this is CPU time, which other programs hardly change."""
    clock = process_time if torch.get_num_threads() == 1 else time.perf_counter
    step()  # kernels are chosen and compiled in the first call
    times: list[float] = []
    while len(times) < FEWEST_TIMES or sum(times) < ENOUGH_S:
        began = clock()
        step()
        times.append(clock() - began)
    return median(times)
