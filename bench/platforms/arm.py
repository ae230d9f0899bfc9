"""An emulated Raspberry Pi 5 works for a launcher on this machine, as docs/hosts.md describes."""

import re
from collections.abc import Iterator
from contextlib import ExitStack
from shutil import copy

from bench.platforms.trial import LIMIT_S, PlatformTrial
from flame.config.condition import Limits
from flame.real.brokers.broker import open_broker

EXPERIMENT = """
run_sets:
  arm:
    task: {type: "my_task:Digits", hidden: 16}
    <<: {clients: 4, buffer_size: 2, concurrency: 2, stop: {cycles: 12}, seeds: [1]}
    delays: {values: [0.1, 0.13, 0.17, 0.2]}
    limits: {ready_wait_s: 1800, grace_s: 300, compute_s: 1800}  # emulation is slow
    baselines: [fedkseed, fluxtune]
    override:
      fedkseed: {method: {seeds: 16, steps: 3}}
      fluxtune:
        concurrency: 3
        commit: [{type: variance, threshold: 1.8}, {type: cap, max: 3}]
"""


def worker(trial: PlatformTrial) -> Iterator[str]:
    emulated, board = trial.set_up("arm") / "bin" / "flame", trial.folder / "board"
    trial.environment["FLAME_SOURCE"] = str(trial.install())
    board.mkdir()
    for host in (trial.project, board):
        copy(trial.clone / "examples" / "starter" / "my_task.py", host)
    (trial.project / "experiments.yaml").write_text(EXPERIMENT)
    with ExitStack() as stack:
        broker = open_broker("mosquitto", trial.folder / "broker", Limits())
        stack.callback(broker.stop)
        broker.start(60)
        address = f"{broker.host}:{broker.port}"
        added = trial.call("flame", "workers", "add", "pi", "--broker", address)
        [key] = re.findall(r"FLAME_WORKER_KEY=\S+", added)
        joining = ("worker", "--join", address, "--allow", "my_task")
        process = trial.start("env", key, emulated, *joining, cwd=board)
        stack.callback(process.wait, LIMIT_S)
        stack.callback(process.terminate)
        flags = f"--mode both --no-wait --yes --broker {address} --workers 0 --remote 1".split()
        for baseline in ("fedkseed", "fluxtune"):
            printed = trial.call("flame", "run", "arm", "--only", baseline, *flags)
            assert re.search(r"\((ROUNDING|EQUAL)\)", printed), printed
            yield f"{baseline}: {re.findall('Same .*', printed)[0]}"
