"""Checks flame on a device (docs/speed.md#gpus).

python -m tests.gpus [auto | cuda:1 | cuda:all | mps | cpu | pretended] [OPTIONS OF PYTEST]

Every built-in method, and tiny versions of common networks and language models, must give the same
bits twice. They must agree with the CPU, unless they draw random numbers. A pool, a real run, a
twin, a replay, a resume and a fork must have the bits of a plain simulation, and the pre-flight
must give its memory back. On CUDA, graphs and streams may change no bit. `pretended` checks the
stand-ins, as `make test-all` does.
"""

import os
import sys
from pathlib import Path

import pytest

from flame.errors import ConfigError
from flame.runtime.compute.host import processor
from flame.tasks.device import list_devices

TESTS = Path(__file__).parents[1]


def main(device="auto", *options):
    try:
        found = ["cpu"] if device == "pretended" else list_devices(device)
    except ConfigError as error:
        return str(error)
    os.environ["FLAME_TEST_DEVICE"] = device
    workloads = f"{TESTS}/tasks/pytorch/test_on_device.py::test_training_stays_on_the_device"
    shown = ["--verbosity=1", "--no-header", "-W", "ignore::pytest.PytestAssertRewriteWarning"]
    has_graphs = device != "pretended" and found[0].startswith("cuda")
    graphs = [f"{TESTS}/gpus/test_{name}.py" for name in ("captured", "own_fit") if has_graphs]
    code = pytest.main([*shown, f"{TESTS}/gpus/commands.py", workloads, *graphs, *options])
    if found == ["cpu"]:
        print("No GPU was checked: everything was computed on the CPU.")
    else:
        print(f"This was computed on {', '.join(found)}: {processor(found[0])}.")
    return code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
