"""Runs a pair on two simulated hosts, and compares it.

    python -m bench.real.two_hosts [RUN_SET] [--baseline NAME] [--clock-ahead 3600] [--plans N]

    host a   10.77.0.1   mosquitto with TLS and passwords, the launcher, the server, worker w0
    host b   10.77.0.2   worker w1, its monotonic clock an hour ahead, its own run folder

Each host is a Linux namespace with its own network stack and monotonic clock. The files of worker
w1 are copied to host a before the comparison. A worker with a wrong password also tries to join,
and must be refused. Needs root, iproute2 and mosquitto.

`--plans N` runs N pairs, each with a random plan of faults, which is part of every other condition.
In each, the link between the hosts also goes down for a second.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from random import Random
from time import monotonic, sleep

from flame.core.client_names import Names
from flame.real.transport.credentials import PASSWORD
from flame.real.transport.packet_seals import KEY
from tests.determinism.plans import random_plan
from tests.pairs.hosts import USERS, configured

A, B, PORT, USER = "10.77.0.1", "10.77.0.2", 8883, "alice"
ROOT = Path(__file__).resolve().parents[2]
PATIENCE_S = 300.0


def sh(*command: str) -> None:
    """Run a command, and raise if it fails."""
    subprocess.run(command, check=True)


@contextmanager
def two_hosts() -> Iterator[tuple[str, str]]:
    """Create two connected network namespaces, and yield their names."""
    names = f"flame-a-{os.getpid()}", f"flame-b-{os.getpid()}"
    for name in names:
        sh("ip", "netns", "add", name)
    try:
        sh(
            "ip",
            "link",
            "add",
            "fa",
            "netns",
            names[0],
            "type",
            "veth",
            "peer",
            "name",
            "fb",
            "netns",
            names[1],
        )
        for name, device, address in zip(names, ("fa", "fb"), (A, B), strict=True):
            sh("ip", "-n", name, "addr", "add", f"{address}/24", "dev", device)
            sh("ip", "-n", name, "link", "set", device, "up")
            sh("ip", "-n", name, "link", "set", "lo", "up")
        yield names
    finally:
        for name in names:
            subprocess.run(["ip", "netns", "del", name], check=False)


@contextmanager
def broker(host: str, folder: Path) -> Iterator[Path]:
    """Run mosquitto on `host`, and yield the path of its CA certificate."""
    process = subprocess.Popen(
        command_on(host, configured(folder, A, A, PORT)), stderr=subprocess.DEVNULL
    )
    sleep(1.0)
    try:
        yield folder / "ca.pem"
    finally:
        process.kill()
        process.wait()


def command_on(host: str, command: Sequence[str], ahead: int = 0) -> list[str]:
    """Return the command that runs `command` on a host, with its clock `ahead` seconds."""
    clock = (
        ["unshare", "--fork", "-T", "--monotonic", str(ahead), "--boottime", str(ahead)]
        if ahead
        else []
    )
    return ["ip", "netns", "exec", host, *clock, *command]


def flame(*arguments: str) -> list[str]:
    """Return a flame command that uses this source tree."""
    return [sys.executable, "-c", "from flame.cli import main; main()", *arguments]


def join_command(ca: Path, run: str) -> list[str]:
    """Return the command with which a worker joins `run`."""
    return flame(
        "worker",
        "--join",
        f"{A}:{PORT}",
        "--run",
        run,
        "--broker-user",
        USER,
        "--broker-ca",
        str(ca),
    )


def await_run(log: Path) -> tuple[str, str]:
    """Wait until the launcher asks for the worker. Returns the worker's key and the run's name."""
    until = monotonic() + PATIENCE_S
    while monotonic() < until:
        if asked := re.search(rf"{KEY}=(\S+) flame worker .* --run (\S+)", log.read_text()):
            return asked[1], asked[2]
        sleep(0.1)
    raise TimeoutError(f"no real run has started after {PATIENCE_S:.0f} s: {log.read_text()}")


def main() -> int:
    """Run everything. Returns 0 if the pair agrees and the wrong password is refused."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("run_set", nargs="?", default="toy")
    parser.add_argument("--baseline", default="async_goal")
    parser.add_argument("--clock-ahead", type=int, default=3600, metavar="S")
    parser.add_argument("--plans", type=int, default=0, metavar="N")
    asked = parser.parse_args()
    if not asked.plans:
        return run_pair(asked, None)
    failed = [seed for seed in range(asked.plans) if run_pair(asked, seed)]
    print(f"{asked.plans - len(failed)} of {asked.plans} pairs agree; failed: {failed or '-'}")
    return bool(failed)


def fault_flags(seed: int, file: Path) -> list[str]:
    """Return the flags for the plan with this number, for ten clients."""
    plan = random_plan(seed, Names(10), seconds=3.0).model_dump_json()
    file.write_text(plan)
    given = ["--faults", str(file)] if seed % 2 else ["--set", f"faults={plan}"]
    return [*given, "--set", "limits={resend_s: 0.3, heartbeat_s: 0.15}"]


def unplug(host: str, run: Path, seed: int) -> None:
    """Take the link of host b down for a second, soon after the run has begun."""
    until = monotonic() + PATIENCE_S
    while not (run / "checkpoint").exists() and monotonic() < until:
        sleep(0.05)
    for pause, state in ((Random(seed).random(), "down"), (1.0, "up")):
        sleep(pause)
        sh("ip", "-n", host, "link", "set", "fb", state)


def run_pair(asked: argparse.Namespace, plan: int | None) -> int:
    """Run one pair, with the plan of faults that has this number. Returns the exit code."""
    environment = os.environ | {
        "COLUMNS": "500",
        PASSWORD: USERS[USER],
        "PYTHONPATH": str(ROOT),
        "FLAME_DATA": str(ROOT / "data"),
    }
    with tempfile.TemporaryDirectory() as made, two_hosts() as (one, two):
        here, there = Path(made) / "a", Path(made) / "b"
        here.mkdir()
        there.mkdir()
        with broker(one, Path(made)) as ca:
            access = [
                "--broker",
                f"{A}:{PORT}",
                "--broker-user",
                USER,
                "--broker-ca",
                str(ca),
                "--workers",
                "1",
                "--remote",
                "1",
            ]
            run = flame(
                "run",
                asked.run_set,
                "--only",
                asked.baseline,
                "--mode",
                "both",
                "--seeds",
                "1",
                "--yes",
                "--no-parity",
                *access,
                *(() if plan is None else fault_flags(plan, Path(made) / "plan.yaml")),
            )
            log = Path(made) / "log"
            with log.open("w") as told:
                launcher = subprocess.Popen(
                    command_on(one, run), cwd=here, env=environment, stderr=told
                )
            environment[KEY], name = await_run(log)
            wrong = subprocess.run(
                command_on(two, join_command(ca, name)),
                cwd=there,
                env=environment | {PASSWORD: "a guess"},
                capture_output=True,
                text=True,
                check=False,
            )
            worker = subprocess.Popen(
                command_on(two, join_command(ca, name), asked.clock_ahead),
                cwd=there,
                env=environment,
            )
            if plan is not None:
                unplug(two, here / "runs" / name, plan)
            codes = launcher.wait(PATIENCE_S), worker.wait(PATIENCE_S)
        parity_code = subprocess.run(
            flame("parity", "--yes", "runs"), cwd=here, env=environment, check=False
        ).returncode
    print(
        f"launcher {codes[0]}, worker {codes[1]}, ladder {parity_code}; with a wrong password:"
        f" {wrong.returncode}\n{wrong.stderr}"
    )
    return 0 if (*codes, parity_code, wrong.returncode) == (0, 0, 0, 2) else 1


if __name__ == "__main__":
    sys.exit(main())
