"""Runs the toy pair on several MQTT brokers, and compares it.

    python -m bench.real.brokers [BROKER ...]

Needs mosquitto, rabbitmq-server and nats-server (Debian packages), and npm for aedes. Brokers that
are missing are reported as such.
"""

import os
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from time import monotonic, sleep

import psutil

from flame.real.transport.broker_probe import probe

PATIENCE_S = 60.0
RABBIT = Path("/usr/lib/rabbitmq/bin/rabbitmq-server")
AEDES = """
import { Aedes } from "aedes"; import { createServer } from "node:net";
const broker = await Aedes.createBroker();
createServer(broker.handle).listen(PORT, "127.0.0.1");
"""
SETTINGS = [
    *("--set", "task={type: toy, features: 2000, classes: 10}"),
    *("--set", "limits.chunk_bytes=32768"),
    *("--delay-factor", "0.2"),
]
"""The model has 160 kB, and travels in small packets, which all of these brokers take."""


def free_port() -> int:
    """Return a port that nobody uses."""
    with socket.socket() as trial:
        trial.bind(("127.0.0.1", 0))
        return int(trial.getsockname()[1])


def mosquitto(folder: Path, port: int, *limits: str) -> Sequence[str]:
    """Return the command that starts mosquitto."""
    lines = [f"listener {port} 127.0.0.1", "allow_anonymous true", "user root", *limits]
    (folder / "conf").write_text("\n".join(lines))
    return ["mosquitto", "-c", str(folder / "conf")]


def rabbitmq(folder: Path, port: int) -> Sequence[str]:
    """Return the command that starts RabbitMQ with its MQTT plug-in."""
    own = free_port()
    settings = {
        "listeners.tcp.1": f"127.0.0.1:{free_port()}",
        "mqtt.listeners.tcp.1": f"127.0.0.1:{port}",
        "mqtt.allow_anonymous": "true",
        "distribution.listener.interface": "127.0.0.1",
        "distribution.listener.port_range.min": own,
        "distribution.listener.port_range.max": own,
    }
    (folder / "rabbitmq.conf").write_text(
        "".join(f"{name} = {value}\n" for name, value in settings.items())
    )
    (folder / "plugins").write_text("[rabbitmq_mqtt].")
    environment = {
        "HOME": folder,
        "ERL_EPMD_PORT": free_port(),
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "RABBITMQ_NODENAME": f"bench{port}@localhost",
        "RABBITMQ_MNESIA_BASE": folder / "mnesia",
        "RABBITMQ_LOG_BASE": folder / "log",
        "RABBITMQ_CONFIG_FILE": folder / "rabbitmq.conf",
        "RABBITMQ_ENABLED_PLUGINS_FILE": folder / "plugins",
    }
    return ["env", *(f"{name}={value}" for name, value in environment.items()), str(RABBIT)]


def nats(folder: Path, port: int) -> Sequence[str]:
    """Return the command that starts NATS, which speaks MQTT too."""
    (folder / "conf").write_text(
        f'server_name: bench\nlisten: "127.0.0.1:{free_port()}"\n'
        f'jetstream {{store_dir: "{folder}"}}\nmqtt {{host: "127.0.0.1", port: {port}}}\n'
    )
    return ["nats-server", "-c", str(folder / "conf")]


def aedes(folder: Path, port: int) -> Sequence[str]:
    """Install Aedes, and return the command that starts it."""
    subprocess.run(["npm", "install", "--silent", "aedes"], cwd=folder, check=True)
    (folder / "broker.mjs").write_text(AEDES.replace("PORT", str(port)))
    return ["node", str(folder / "broker.mjs")]


BROKERS = {
    "mosquitto": mosquitto,
    "rabbitmq": rabbitmq,
    "nats": nats,
    "aedes": aedes,
    "mosquitto, packets of 1 MB": lambda *at: mosquitto(*at, "max_packet_size 1000000"),
    "mosquitto, packets of 64 kB": lambda *at: mosquitto(*at, "max_packet_size 64000"),
    "mosquitto, queue of 100": lambda *at: mosquitto(*at, "max_queued_messages 100"),
    "mosquitto, 10 MB": lambda *at: mosquitto(*at, "memory_limit 10000000"),
}


@contextmanager
def running(name: str) -> Iterator[str]:
    """Start a broker, and yield its address."""
    folder, port = Path(tempfile.mkdtemp()), free_port()
    process = subprocess.Popen(
        BROKERS[name](folder, port), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    )
    until = monotonic() + PATIENCE_S
    try:
        while True:
            try:
                probe("127.0.0.1", port, 5.0)
                break
            except OSError:
                if monotonic() > until:
                    raise
                sleep(0.3)
        yield f"127.0.0.1:{port}"
    finally:
        for each in [*psutil.Process(process.pid).children(recursive=True), process]:
            each.kill()
        process.wait()
        shutil.rmtree(folder, ignore_errors=True)


def main(wanted: Sequence[str]) -> None:
    """Run the pair on each broker, and print the last lines."""
    for name in wanted or BROKERS:
        with running(name) as address, tempfile.TemporaryDirectory() as runs:
            command = [sys.executable, "-c", "from flame.cli import main; main()", "run"]
            command += ["toy", "--only", "async_goal", "--seeds", "1", "--mode", "both", "--yes"]
            command += ["--broker", address, "--runs", runs, *SETTINGS]
            done = subprocess.run(
                command, capture_output=True, text=True, check=False, timeout=300, env=os.environ
            )
            told = done.stdout if done.returncode == 0 else done.stderr
            print(f"{name}: exit code {done.returncode}", *told.splitlines()[-3:], sep="\n  ")


if __name__ == "__main__":
    main(sys.argv[1:])
