"""Do free runs equal their twins, whatever the method and whatever happens to them?

    python -m bench.faults.free_runs [RUNS]

Methods and troubles take turns. Each run has 60 cycles on the toy, in real processes on this host.
"""

import os
import signal
import sys
from itertools import cycle
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import flame
from flame.config.free_runs import freed
from flame.launch.folder.stop_requests import keeping_signals
from flame.launch.pair import compare
from flame.launch.run import Run, resume
from flame.store.rundir import RunDir
from parity.reports.summary import outcome_of
from tests.pairs import support
from tests.pairs.support import ASYNC, GATED, LOCAL, PHONES, SCAFFOLD, SCALARS, Harm

METHODS: dict[str, dict[str, Any]] = {
    "fwdllm": GATED | {"buffer_size": 3, "staleness": "accept"},
    "fluxtune": ASYNC | {"select": "async_oort", "rate": "grad_aware", "commit": GATED["commit"]},
    "seeds only": SCALARS,
    "backprop": ASYNC | {"method": "backprop"},
    "fedavg, phones": LOCAL | PHONES,
    "fedbuff, int8": LOCAL | {"loop": "async", "rate": "fedbuff", "payload": {"up": "int8"}},
    "scaffold": SCAFFOLD,
    "feddyn": LOCAL | {"method": "feddyn", "select": "power_of_choice"},
    "ditto": SCAFFOLD | {"method": {"type": "ditto", "steps": 1}, "eval": {"held_out": 0.25}},
    "diloco": LOCAL | {"method": {"type": "diloco", "steps": 2}},
    "fedprox, dp": LOCAL | {"method": "fedprox", "aggregate": "dp"},
}


def interrupt(run: Path) -> None:
    os.kill(os.getpid(), signal.SIGINT)


TROUBLES = {
    "none": lambda run: None,
    "worker killed": support.kill_worker,
    "worker lost": support.kill_worker,
    "server killed": support.kill_server,
    "broker killed": support.kill_broker,
    "interrupted": interrupt,
    "resumed": interrupt,
}


def run_freely(method: str, trouble: str, seed: int, runs: Path) -> Run:
    limits = {"respawns": 0} if trouble == "worker lost" else {}
    what = freed(support.condition(METHODS[method], seed=seed, limits=limits, stop={"cycles": 60}))
    with keeping_signals():
        real = support.run_for_real(what, runs, Harm(runs, 5, TROUBLES[trouble]))
    return resume(real.path, what, RunDir(real.path).world) if trouble == "resumed" else real


def main(count: int = 40) -> int:
    equal = 0
    for seed, method, trouble in zip(range(1, count + 1), cycle(METHODS), cycle(TROUBLES)):
        with TemporaryDirectory() as folder:
            real = run_freely(method, trouble, seed, Path(folder))
            twin = flame.twin(real.path)
            report = compare(real.path, twin.path)
            files = {(run.path / "model.safetensors").read_bytes() for run in (real, twin)}
            equal += report.verdict == "EQUAL" and len(files) == 1
            print(
                f"{method:15} {trouble:18} {real.verdict:11} {real.cycles:3} {outcome_of(report)}"
            )
            for result in report.results:
                if result.verdict in ("FAIL", "ERROR"):
                    print(f"  {result.rung.name}: {result.reason}")
    print(f"{equal} of {count} twins are equal, with the same model file and no failed check")
    return int(equal < count)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
