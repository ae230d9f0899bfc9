"""A testbed on one machine: a network namespace for each host, with the kernel's TCP between them.

    server (launcher, server, mosquitto) ==== router ---- a host for each worker

Each direction of each line is shaped by `tc tbf`, and long lines pass `delay_line`. Needs root,
iproute2 and mosquitto.
"""

import ctypes
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from multiprocessing.process import BaseProcess
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import flame
from bench.real.testbed.hardware import STEP_S
from flame.launch.progress_ui import Ui
from flame.launch.run import RunJob
from flame.real.brokers.broker import find_mosquitto
from flame.real.processes import remote_worker
from flame.real.transport.packet_seals import KEY
from flame.runtime.compute.executors import fork_server, without_main

SERVER, PORT = "10.78.0.2", 1883
ON_DEVICE, SIZED_STEPS = (
    "bench.real.testbed.hardware:OnDevice",
    "bench.real.testbed.sized_steps:SizedSteps",
)
CLONE_NEWNET = 0x40000000


class Host(NamedTuple):
    """Down is from the server to the workers. step_s: of the device."""

    down_mbit: float
    up_mbit: float
    step_s: float = 0.0
    round_trip_ms: float = 0.0


@dataclass(frozen=True)
class Site:
    """What flame isn't told.

    tcp: the congestion control. queue_ms: of each shaper. nodelay: mosquitto's `set_tcp_nodelay`.
    """

    server: Host
    workers: tuple[Host, ...]
    clients: int
    tcp: str = "cubic"
    queue_ms: int = 50
    nodelay: bool = True

    @property
    def is_far(self) -> bool:
        return any(host.round_trip_ms for host in self.workers)


def _call(name: str, *arguments: int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), f"`{name}` failed; network namespaces need root")


def isolate() -> None:
    """Move this process into a network namespace of its own. It becomes the server."""
    _call("unshare", CLONE_NEWNET)


def _on(pid: int, *commands: str) -> str:
    script = ["nsenter", "-t", str(pid), "-n", "sh", "-ec", "\n".join(commands)]
    return subprocess.check_output(script, text=True)


def _namespace(stack: ExitStack) -> int:
    """Return the id of a process that holds a new namespace until its input is closed."""
    command = ["unshare", "-n", "sh", "-c", "echo; exec cat"]
    holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert holder.stdout is not None
    holder.stdout.readline()
    return stack.enter_context(holder).pid


def _start_delay_line(site: Site, router: int, stack: ExitStack) -> None:
    round_trips = [str(host.round_trip_ms) for host in (site.server, *site.workers)]
    command = [
        "nsenter",
        "-t",
        str(router),
        "-n",
        sys.executable,
        "-m",
        "bench.real.testbed.delay_line",
    ]
    line = subprocess.Popen([*command, *round_trips], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    stack.enter_context(line)
    assert line.stdout is not None
    if not line.stdout.readline():
        raise OSError("the delay line didn't start; it needs /dev/net/tun")


def _connect(site: Site, router: int, host: int, number: int, to: float, back: float) -> None:
    """to, back: Mbit/s from the router to the host, and from the host."""
    net, shape = f"10.78.{number}", f"root tbf burst 3200 latency {site.queue_ms}ms rate"
    _on(
        router,
        f"ip link add r{number} type veth peer name line netns {host}",
        f"ip addr add {net}.1/24 dev r{number}",
        f"ip link set r{number} up gso_max_segs 1",
        f"tc qdisc add dev r{number} {shape} {to}mbit",
    )
    _on(
        host,
        "ip link set lo up",
        f"ip addr add {net}.2/24 dev line",
        "ip link set line up gso_max_segs 1",
        f"ip route add default via {net}.1 congctl {site.tcp}",
    )
    if not site.is_far:
        _on(host, f"tc qdisc add dev line {shape} {back}mbit")
        return
    # The queue is beyond the host, as in a modem. So TCP learns of it only by delays and losses.
    _on(
        router,
        f"ip link set late{number} up",
        f"echo 0 > /proc/sys/net/ipv4/conf/late{number}/rp_filter",
        f"tc qdisc add dev late{number} {shape} {back}mbit",
        f"ip rule add iif r{number} lookup {1000 + number}",
        f"ip route add default dev late{number} table {1000 + number}",
    )


@contextmanager
def _built(site: Site, folder: Path) -> Iterator[list[int]]:
    """Build the network and start the broker. Yields a process of each worker's namespace."""
    with ExitStack() as stack:
        router, *hosts = (_namespace(stack) for _ in range(1 + len(site.workers)))
        _on(router, "echo 1 > /proc/sys/net/ipv4/ip_forward")
        if site.is_far:
            _on(router, "echo 0 > /proc/sys/net/ipv4/conf/all/rp_filter")
            _start_delay_line(site, router, stack)
        _connect(site, router, os.getpid(), 0, site.server.up_mbit, site.server.down_mbit)
        stack.callback(_on, router, "ip link del r0")
        for number, (pid, host) in enumerate(zip(hosts, site.workers, strict=True), 1):
            _connect(site, router, pid, number, host.down_mbit, host.up_mbit)
        file = folder / "mosquitto.conf"
        file.write_text(
            f"listener {PORT} {SERVER}\nallow_anonymous true\nlog_dest none\n"
            f"set_tcp_nodelay {str(site.nodelay).lower()}\n"
        )
        broker = subprocess.Popen([find_mosquitto() or "mosquitto", "-c", str(file)])
        stack.callback(stack.enter_context(broker).terminate)
        yield hosts


def _work(namespace: int, step_s: float, key: str, run: str, folder: Path) -> None:
    with Path(f"/proc/{namespace}/ns/net").open() as file:
        _call("setns", file.fileno(), CLONE_NEWNET)
    os.environ.update({KEY: key, STEP_S: str(step_s)})
    host = remote_worker.Host(f"{SERVER}:{PORT}", allowed=(ON_DEVICE, SIZED_STEPS), runs=folder)
    remote_worker.join(host, run, *remote_worker.key_of_one_run(), lambda text: None)


class _Operator(Ui):
    """Starts each worker on its host, with a folder of its own, when the run asks for it."""

    def __init__(self, site: Site, hosts: list[int], folder: Path) -> None:
        self._site, self._hosts, self._folder = site, hosts, folder
        self.workers: list[BaseProcess] = []
        self.notes: list[str] = []

    def noted(self, text: str) -> None:
        asked = re.search(rf"{KEY}=(w(\d+):\S+) .* --run (\S+)", text)
        if asked is None:
            self.notes.append(text)
            return
        key, number, run = asked[1], int(asked[2]), asked[3]
        host = self._hosts[number], self._site.workers[number].step_s
        arguments = *host, key, run, self._folder / str(number)
        self.workers.append(fork_server().Process(target=_work, args=arguments, daemon=True))
        with without_main():
            self.workers[-1].start()


def run_on(site: Site, condition: flame.Condition, folder: Path) -> Path:
    """Run for real, after `isolate`. Writes what the site saw to `site.json` in `folder`."""
    world = flame.World(kind="real", broker=f"{SERVER}:{PORT}", workers=0, remote=len(site.workers))
    with TemporaryDirectory() as scratch, _built(site, Path(scratch)) as hosts:
        operator = _Operator(site, hosts, Path(scratch))
        try:
            done = RunJob(condition, world, runs=folder).make(operator)
        finally:
            for worker in operator.workers:
                worker.join(10)
                worker.kill()
        line = json.loads(_on(os.getpid(), "ip -s -j link show line"))[0]["stats64"]
    seen = {
        "frame_bytes": line["rx"]["bytes"] + line["tx"]["bytes"],
        "load": os.getloadavg()[0],
        "notes": operator.notes,
    }
    (folder / "site.json").write_text(json.dumps(seen, indent=2))
    return done.path
