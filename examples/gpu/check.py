"""Checks flame on your GPU, in about two minutes, and ends with a line for a report.

    python -m flame.examples.gpu.check [auto | cuda:1 | mps | cpu]

It needs no clone and no download. The exit code is 1 if a check fails.
"""

import sys
import traceback
import warnings
from functools import partial
from statistics import median
from tempfile import TemporaryDirectory
from time import perf_counter

import torch
from torch.nn.utils import parameters_to_vector, vector_to_parameters

import flame
from flame.errors import ConfigError
from flame.examples.gpu.networks import CLIENTS, ROWS, Pictures, Sentences
from flame.runtime.compute.host import processor
from flame.tasks.device import choose_device

BATCH, EPOCHS, LR, TIMED_ROUNDS = 16, 4, 0.05, 6
CLOSE = 0.01
"""The share of what training has changed by which the device and the CPU may differ."""


def condition(task, baseline="fedavg", cycles=2, **more):
    sizes = dict.fromkeys(("clients", "buffer_size", "concurrency"), CLIENTS)
    return flame.Condition(task=task, baseline=baseline, stop={"cycles": cycles}, **sizes, **more)


FEDAVG = partial(condition, method={"lr": LR, "batch_size": BATCH, "epochs": EPOCHS})
FLUXTUNE = partial(condition, baseline="fluxtune", commit=["agg_goal"])


def simulate(what, runs, **world):
    run = flame.run(what, flame.World(**world), runs=runs)
    if run.verdict != "COMPLETED":
        raise RuntimeError(f"{run.verdict}: {run.reason}")
    return run


def weights(what, runs, **world):
    return parameters_to_vector(simulate(what, runs, **world).model().parameters()).detach()


def repeats(make, device, runs, **world):
    """Whether a second run, made in this way, has the same bits."""
    first, second = (weights(make(), runs, device=device, **each) for each in ({}, world))
    return torch.equal(first, second)


def agrees_with_the_cpu(make, device, runs):
    there, here = (weights(make(), runs, device=each) for each in (device, "cpu"))
    earlier = weights(make(cycles=1), runs, device="cpu")
    return bool((there - here).norm() <= CLOSE * (here - earlier).norm())


def pair_is_equal(make, device, runs):
    return flame.pair(make(), runs=runs, device=device, workers=1, wait=False).passed


def costs_as_on_the_cpu(make, device, runs):
    on_phones = make(hardware="phones")
    there, here = (simulate(on_phones, runs, device=each).virtual_s for each in (device, "cpu"))
    return there == here


CNN, LSTM = partial(FEDAVG, Pictures()), partial(FLUXTUNE, Sentences())
CHECKS = {
    "FedAvg on a CNN repeats": partial(repeats, CNN),
    "it agrees with the CPU": partial(agrees_with_the_cpu, CNN),
    "its pool has the same bits": partial(repeats, CNN, pool=2),
    "its real run is equal": partial(pair_is_equal, CNN),
    "its modelled costs are the CPU's": partial(costs_as_on_the_cpu, CNN),
    "FluxTune on an LSTM repeats": partial(repeats, LSTM),
    "FluxTune agrees with the CPU": partial(agrees_with_the_cpu, LSTM),
}
NEED_EQUAL_BITS = (repeats, pair_is_equal)
"""`mps` doesn't give them."""


def update_in_flame(device, runs):
    """Return the seconds of an update, with the server's share of the work."""
    run = simulate(CNN(cycles=TIMED_ROUNDS, eval={"every": 0}), runs, device=device)
    return run.frame("agg_round")["wall_s"].diff().median() / CLIENTS


def update_in_torch(device):
    """Return the seconds of the same update in a plain loop, whose weights stay on the device."""
    model, (x, y), seconds = Pictures().model().to(device), Pictures().train(), []
    theta = parameters_to_vector(model.parameters()).detach()
    for _ in range(TIMED_ROUNDS):
        begun, total = perf_counter(), torch.zeros_like(theta)
        for rows in torch.arange(len(y)).split(ROWS):
            vector_to_parameters(theta.clone(), model.parameters())
            optimizer = torch.optim.SGD(model.parameters(), LR)
            for batch in rows.repeat(EPOCHS).split(BATCH):
                optimizer.zero_grad()
                outputs = model(x[batch].to(device))
                torch.nn.functional.cross_entropy(outputs, y[batch].to(device)).backward()
                optimizer.step()
            total += parameters_to_vector(model.parameters()).detach()
        theta = total / CLIENTS
        theta.cpu()  # waits for the device
        seconds.append(perf_counter() - begun)
    return median(seconds[1:]) / CLIENTS


def holds(check, device, runs):
    try:
        return check(device, runs)
    except Exception:  # the other checks may say more
        traceback.print_exc()
        return False


def main(asked="auto"):
    try:
        device = choose_device(asked)
    except ConfigError as error:
        return str(error)
    warnings.filterwarnings("ignore", message=".*are uncertain")  # of so small a model's costs
    failed, timing = [], "not timed"
    left_out = NEED_EQUAL_BITS if device == "mps" else ()
    checks = {name: check for name, check in CHECKS.items() if check.func not in left_out}
    with TemporaryDirectory() as runs:
        for name, check in checks.items():
            failed += [] if holds(check, device, runs) else [name]
            print(f"{'FAIL' if name in failed else 'ok':5}{name}", flush=True)
        if len(failed) < len(checks):
            ours, plain = 1000 * update_in_flame(device, runs), 1000 * update_in_torch(device)
            timing = f"an update takes {ours:.1f} ms, and {plain:.1f} ms in plain torch"
    where = "no GPU was checked, only the cpu" if device == "cpu" else device
    result = f"{len(checks) - len(failed)} of {len(checks)} checks hold"
    result += f" (not: {'; '.join(failed)})" if failed else ""
    versions = f"flame {flame.__version__}, torch {torch.__version__}"
    print(f"{versions}, {where}, {processor(device)}: {result}; {timing}")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
