"""The CPU time that `hardware` adds to a simulation of 100 rounds.

python -m bench.references.hardware.overhead [TURNS]

Runs with and without it take turns. A noisy machine hides a few per cent in their ratio, so the
parts that `hardware` adds are also timed inside the run.
"""

import sys
import tempfile
import time
import warnings
from statistics import median

import flame
from flame.counting.client_work import FormMeter
from flame.counting.job_audit import Auditor
from flame.examples.algorithms.handwriting import Digits
from flame.fleet.work_durations import Workloads
from flame.launch.preflight.trial.work_counts import TrialCounter
from flame.roles.timing.energy_and_flops import Spending

PARTS = {
    "counting and audit": [
        *((TrialCounter, name) for name in ("__init__", "for_run")),
        *((Auditor, name) for name in ("__init__", "follow")),
        (FormMeter, "__call__"),
    ],
    "booking each job": [
        (Workloads, "profile"),
        *((Spending, name) for name in ("planned", "end", "close")),
    ],
}
inside = dict.fromkeys(PARTS, 0.0)


def timed(function, part):
    def call(*arguments, **keywords):
        before, began = inside[part], time.thread_time()
        try:
            return function(*arguments, **keywords)
        finally:
            inside[part] = before + time.thread_time() - began  # calls inside it count once

    return call


class OwnLoop(flame.Algorithm):
    def fit(self, client):
        for x, y in client.batches():
            client.step(client.loss(client.model(x), y))


def cpu_seconds(method, **settings):
    sizes = {"clients": 20, "buffer_size": 10, "concurrency": 10, "stop": {"rounds": 100}}
    condition = flame.Condition(task=Digits(), method=method, **sizes, **settings)
    inside.update(dict.fromkeys(PARTS, 0.0))
    began = time.process_time()
    with tempfile.TemporaryDirectory() as runs:
        flame.run(condition, flame.World(pool=0), runs=runs)
    return {"whole": time.process_time() - began, **inside}


def spread(values):
    return f"{median(values):.3g} ({min(values):.3g} to {max(values):.3g})"


def main(turns):
    warnings.simplefilter("ignore")
    for part, functions in PARTS.items():
        for owner, name in functions:
            setattr(owner, name, timed(getattr(owner, name), part))
    for method in (flame.FedAvg(), OwnLoop()):
        cpu_seconds(method, hardware="phones")  # imports
        pairs = [
            (cpu_seconds(method, hardware="phones"), cpu_seconds(method)) for _ in range(turns)
        ]
        print(f"{method.type}, seconds: {spread([run['whole'] for run, _ in pairs])}")
        ratios = [run["whole"] / plain["whole"] for run, plain in pairs]
        print(f"  over a run without `hardware`: {spread(ratios)}")
        for part in PARTS:
            print(f"  {part}, %: {spread([100 * run[part] / run['whole'] for run, _ in pairs])}")


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 5)
