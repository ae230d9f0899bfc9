"""Twelve free runs on four workers that stay, beside everything that should have no effect.

    python -m bench.real.staying_workers [--keep DIR]

The broker is mosquitto with the settings of docs/hosts.md. Launcher and workers are the commands
that a user types, on the loopback, each in a folder of its own. They share only the broker.

- One worker is killed during the third run, and its command is typed again.
- One more process has a worker's name with a wrong key, and one has a withdrawn key.
- The first run's packets are recorded. During each later run they are sent again, on their own
  topics and on those of that run.

Then a run is interrupted and resumed, and a sweep is made. Each run is compared with its twin. The
exit code is 1 if anything isn't as it should be.
"""

import argparse
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from time import monotonic, sleep

import flame
from flame.launch.pair import compare
from flame.real.processes.broker_connection import BrokerAddress, BrokerConnection
from flame.real.transport.credentials import PASSWORD
from flame.real.transport.mqtt_link import Raw
from flame.real.transport.packet_seals import KEY
from flame.real.transport.topics import Topics
from tests.pairs.hosts import USERS, Shared, shared_broker

USER, NAMES, KILLED_IN = "alice", ("a", "b", "c", "d"), 3
PATIENCE_S = 900.0
METHOD = '''
import time

from flame.methods.local_sgd import LocalSgd


class Sleepy(LocalSgd):
    """Takes a while, without needing a core."""

    def correct_gradient(self, gradient, x, given):
        time.sleep(0.03)
        return gradient
'''
RUN_SET = {
    "task": "toy",
    "clients": 8,
    "buffer_size": 4,
    "concurrency": 4,
    "stop": {"cycles": 12},
    "baselines": ["fedavg", "fedbuff", "scaffold"],
    "override": {name: {"method": {"type": "sleepy:Sleepy"}} for name in ("fedavg", "fedbuff")},
    "seeds": [1, 2, 3, 4],
}
SWEEP = {"run_set": "lab", "only": ["fedavg"], "seeds": [5], "grid": {"method.lr": [0.1, 0.2]}}


class Lab:
    """Types commands on hosts, which are folders."""

    def __init__(self, folder: Path, broker: Shared, stack: ExitStack) -> None:
        self.folder, self._broker, self._stack = folder, broker, stack
        self.flags = f"--broker {broker.address} --broker-user {USER} --broker-ca {broker.ca}"

    def type(self, host: str, command: str) -> "subprocess.Popen[bytes]":
        """Start a command, which may begin with a key. What it prints is added to HOST.log."""
        home = self.folder / host
        home.mkdir(exist_ok=True)
        (home / "sleepy.py").write_text(METHOD)
        key, _, words = command.partition("flame ")
        environment = os.environ | {PASSWORD: USERS[USER], KEY: key.partition("=")[2].strip()}
        program = [sys.executable, "-c", "from flame.cli import main; main()"]
        with (self.folder / f"{host}.log").open("ab") as log:
            process = subprocess.Popen(
                [*program, *words.split()], cwd=home, env=environment, stdout=log, stderr=log
            )
        self._stack.callback(process.wait)
        self._stack.callback(process.terminate)
        return process

    def launch(self, words: str) -> "subprocess.Popen[bytes]":
        return self.type("hub", f"flame {words} {self.flags}")

    def said(self, host: str) -> str:
        return (self.folder / f"{host}.log").read_text()

    def runs(self) -> list[Path]:
        return sorted(self.folder.glob("hub/runs/*_real"))

    @contextmanager
    def listening(self) -> Iterator[BrokerConnection]:
        address = BrokerAddress("localhost", self._broker.port, self._broker.access(USER))
        with BrokerConnection(address, Topics("bench", USER), [f"flame/{USER}/#"], 10) as line:
            yield line


def is_under_way(run: Path) -> bool:
    return (run / "checkpoint").exists() and not (run / "verdict.json").exists()


def wait_for(is_there: Callable[[], bool]) -> None:
    until = monotonic() + PATIENCE_S
    while not is_there():
        if monotonic() > until:
            raise TimeoutError("see the logs, with --keep")
        sleep(0.02)


def twelve_runs(lab: Lab, commands: dict[str, str]) -> tuple[int, int]:
    """Returns the launcher's exit code, and how many packets were sent again."""
    workers = {name: lab.type(name, commands[name]) for name in NAMES}
    recorded, repeated, seen = list[Raw](), 0, 1
    with lab.listening() as line:
        launcher = lab.launch("run lab --free --workers 0 --remote 4 --yes")
        until = monotonic() + PATIENCE_S
        while launcher.poll() is None and monotonic() < until:
            mail, runs = line.hear(0.02), lab.runs()
            if len(runs) <= 1 and mail and mail.payload and "/echo/" not in mail.topic:
                recorded.append(mail)
            if len(runs) > seen and is_under_way(runs[-1]):
                seen = len(runs)
                if seen == KILLED_IN:
                    workers["b"].kill()
                    lab.type("b", commands["b"])
                for old in recorded:
                    for topic in {old.topic, old.topic.replace(runs[0].name, runs[-1].name)}:
                        line.publish(topic, [old.payload])
                        repeated += 1
    return launcher.wait(1), repeated


def resumed_run(lab: Lab) -> int:
    """Returns the exit code of `flame resume`."""
    before = len(lab.runs())
    words = "run lab --only scaffold --seeds 6 --set stop.cycles=150 --free --workers 0 --remote 4"
    launcher = lab.launch(f"{words} --yes")
    wait_for(lambda: len(lab.runs()) > before and is_under_way(lab.runs()[-1]))
    launcher.send_signal(signal.SIGINT)
    launcher.wait(PATIENCE_S)
    return lab.type("hub", f"flame resume {lab.runs()[-1]}").wait(PATIENCE_S)


def findings(lab: Lab) -> Iterator[tuple[str, object, object]]:
    """Yield what was looked at, what was found, and what is right."""
    hub = lab.folder / "hub"
    hub.mkdir()
    plain = {"run_sets": {"lab": RUN_SET}, "sweeps": {"rates": SWEEP}}
    (hub / "experiments.yaml").write_text(json.dumps(plain))
    lab.launch(f"workers add gone {' '.join(NAMES)}").wait()
    printed = re.findall(rf"^({KEY}=(\w+):.*)$", lab.said("hub"), re.MULTILINE)
    commands = {name: f"{command} --allow sleepy" for command, name in printed}
    lab.launch("workers remove gone").wait()
    withdrawn = lab.type("gone", commands["gone"])
    lab.type("wrong", re.sub(r":\w{64}", f":{'0' * 64}", commands["a"]))

    code, repeated = twelve_runs(lab, commands)
    twelve = lab.runs()
    yield "exit code of `flame run`", code, 0
    yield "runs", len(twelve), 12
    typed = [lab.said(name).count("waits for runs") for name in NAMES]
    yield "commands on the four hosts", typed, [1, 2, 1, 1]
    joined = [lab.said(name).count("joined `") for name in NAMES]
    yield "times that each joined", joined, [12, 13, 12, 12]
    yield "exit code with a withdrawn key", withdrawn.wait(PATIENCE_S), 2
    yield "told of its wrong key", "another key" in lab.said("wrong"), True
    yield "runs that those two began", [*lab.folder.glob("[gw]?*/runs/*")], []
    refusals = sum(
        file.read_text().count("wasn't sent by a process of this run")
        for run in twelve
        for file in run.glob("telemetry/*.jsonl")
    )
    yield f"some of {repeated} old packets are recorded as refused ({refusals})", refusals > 0, True
    yield "exit code of `flame resume`", resumed_run(lab), 0
    sweep = lab.launch("sweep rates --free --workers 0 --remote 4")
    yield "exit code of `flame sweep`", sweep.wait(PATIENCE_S), 0

    os.chdir(hub)
    verdicts = [compare(run, flame.twin(run).path).verdict.value for run in lab.runs()]
    yield "equal twins of the twelve", verdicts[:12].count("EQUAL"), 12
    yield "twins of the resumed run and the sweep", verdicts[12:], ["EQUAL"] * 3


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--keep", type=Path, help="a new folder for runs and logs")
    keep, is_well = parser.parse_args().keep, True
    with ExitStack() as stack:
        folder = Path(keep or stack.enter_context(TemporaryDirectory())).resolve()
        os.environ["XDG_STATE_HOME"] = str(folder / "state")
        broker = stack.enter_context(shared_broker(folder / "broker"))
        for what, found, right in findings(Lab(folder, broker, stack)):
            print(f"{what}: {found}{'' if found == right else f', but should be {right}'}")
            is_well &= found == right
    return int(not is_well)


if __name__ == "__main__":
    sys.exit(main())
