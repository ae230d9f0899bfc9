"""Runs simulations on a Ray cluster of two simulated hosts, and compares their bits.

    python -m bench.real.ray_cluster [run] [study] [client] [sweep] [overhead]

    run       one simulation on both hosts
    study     six runs of an experiment, side by side
    client    a sweep from outside the cluster, by `ray://`
    sweep     a run is interrupted by Ctrl-C, resumes, and moves on when its host is killed
    overhead  wall time of tasks of different length, in a pool and on Ray

Each host is a network namespace (`bench.real.two_hosts`) with one CPU for Ray and its own home.
Neither can see the folder with the user's modules and runs. Needs root and iproute2.
"""

import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from datetime import datetime
from filecmp import cmp
from functools import partial
from itertools import pairwise
from pathlib import Path
from secrets import token_hex
from time import perf_counter, sleep
from types import SimpleNamespace
from typing import Any

import psutil

from bench.peers.launch import private_home
from bench.real.two_hosts import ROOT, A, B, command_on, two_hosts
from flame.core.computations import Request, Result, Work, Worked
from flame.core.tensor import Tensor
from flame.runtime.compute.pool import Pool
from flame.runtime.compute.ray_executor import Ray, connect
from flame.store.rundir import RunDir

TOKEN = token_hex(32)
RAY = """
import os, sys
from ray.scripts.scripts import main, services
services.get_node_ip_address = lambda *_: sys.argv[sys.argv.index("--node-ip-address") + 1]
os.environ["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"
main()
"""
"""The command `ray`. Neither it nor its children look for their address by a route to 8.8.8.8."""
START = [sys.executable, "-c", RAY, "start", "--block"]
STAMP = "%Y%m%dT%H%M%S%f"
LIMIT_S = 600.0
LENGTHS_MS = (1, 10, 100, 1000)
COHORT, REPEATS = 20, 3
THETA = Tensor("float32", (25_000,), bytes(100_000))
MODULE = """
import os, pathlib, time
import flame, torch
from flame.study import ray_task

ray_task.BACKUP_SHARE = 1  # else a slow machine puts the next copy off until after the kill

class Task(flame.Task):
    def model(self):
        from my_layers import network
        return network()

    def train(self):
        return torch.randn(40, 100), torch.randint(3, (40,))

    def test(self):
        return torch.rand(8, 100), torch.randint(3, (8,))

class Logged(flame.LocalSgd):
    def work(self, task, given):
        home = pathlib.Path.home()
        with (home / "log").open("a") as log:
            print(given.version, os.getpid(), file=log)
        time.sleep(0.2 * (home.parent / "slow").exists())
        return super().work(task, given)
"""
LAYERS = """
from torch import nn
def network():
    return nn.Sequential(nn.Linear(100, 1000), nn.Dropout(), nn.Linear(1000, 3))
"""
EXPERIMENTS = """
baselines:
  logged: {method: {type: "my_task:Logged", lr: 0.01}}
run_sets:
  mine: {task: "my_task:Task", baselines: [logged], seeds: [1], clients: 2, buffer_size: 2,
         concurrency: 2, eval: {every: 50}, stop: {rounds: 100}}
sweeps:
  mine: {run_set: mine, grid: {method.lr: [0.01]}}
"""
EAGER = "from flame.study import ray_sweep as r; r.BACKUP_S = 1; import flame.cli as c; c.main()"
"""The command `flame`, with copies of running simulations every second."""


def until(has_happened: Callable[[], object]) -> None:
    """Wait for something. Raises TimeoutError."""
    limit = perf_counter() + LIMIT_S
    while not has_happened():
        if perf_counter() > limit:
            raise TimeoutError
        sleep(0.1)


def kill(process: subprocess.Popen[bytes]) -> None:
    """Kill a process and its descendants."""
    if process.poll() is None:
        for each in [*psutil.Process(process.pid).children(recursive=True), process]:
            with suppress(psutil.NoSuchProcess):
                each.kill()
        process.wait()


class Lab:
    """The hosts `a` and `b`, and the user on the network of `a`."""

    def __init__(self, scope: ExitStack) -> None:
        self._scope, self.folder = scope, Path(scope.enter_context(tempfile.TemporaryDirectory()))
        a, b = scope.enter_context(two_hosts())
        self._networks, self.user = {"a": a, "b": b, "user": a}, self.folder / "user"
        for name in self._networks:
            (self.folder / name).mkdir()
        files = {"my_task.py": MODULE, "my_layers.py": LAYERS, "experiments.yaml": EXPERIMENTS}
        for name, text in files.items():
            (self.user / name).write_text(text)

    def start(self, who: str, *command: str, **more: Any) -> subprocess.Popen[bytes]:
        """Start a command in the home of a host or of the user."""
        home = self.folder / who
        env = private_home(home) | {"PYTHONPATH": str(ROOT), "RAY_AUTH_TOKEN": TOKEN}
        env |= {"RAY_TMPDIR": str(self.folder), "RAY_ADDRESS": f"{A}:6379", "PYTHONUNBUFFERED": "1"}
        env |= {"RAY_AUTH_MODE": "token"}
        process = subprocess.Popen(
            command_on(self._networks[who], command), cwd=home, env=env, **more
        )
        self._scope.callback(kill, process)
        return process

    def node(self, host: str, cpus: int, *rest: str) -> subprocess.Popen[bytes]:
        """Start a node of Ray, from which the user's folder is hidden."""
        hidden = ["unshare", "-m", "sh", "-c", 'mount -t tmpfs none "$0" && exec "$@"']
        own = ["--node-ip-address", {"a": A, "b": B}[host], "--num-cpus", str(cpus)]
        log = self.folder / f"{host}{cpus}.log"
        with log.open("wb") as out:
            started = self.start(host, *hidden, str(self.user), *START, *own, *rest, stdout=out)
        until(lambda: "runtime started" in log.read_text() or started.poll() is not None)
        assert started.poll() is None, log.read_text()
        return started

    def flame(self, words: str) -> subprocess.Popen[bytes]:
        """Start a command of the user."""
        for log in self.folder.glob("*/log"):
            log.unlink()
        return self.start("user", sys.executable, "-c", EAGER, *words.split())

    def logged(self, host: str, column: int = 0) -> list[int]:
        """Return the model version, or the process, of each update of a host in this command."""
        log = self.folder / host / "log"
        return [*map(int, log.read_text().split()[column::2])] if log.exists() else []

    def check(self, runs: str, process: subprocess.Popen[bytes]) -> None:
        """Wait for a command. It must leave one run, with the bits of the inline one."""
        assert process.wait(LIMIT_S) == 0
        [found], [right] = ((self.user / each).glob("*_sim") for each in (runs, "inline"))
        assert cmp(found / "model.safetensors", right / "model.safetensors", shallow=False)
        for host in "ab":
            versions, processes = self.logged(host), len({*self.logged(host, 1)})
            print(f"{runs}: {len(versions)} updates on {host}, in {processes} processes")
        print(f"{runs}: the bits are equal", flush=True)


def interrupt_and_kill(lab: Lab, nodes: dict[str, subprocess.Popen[bytes]]) -> None:
    """Interrupt a sweep, start it again, and kill the host that has resumed its run."""
    words, slow = "sweep mine --executor ray --runs sweep", lab.folder / "slow"
    slow.touch()
    first = lab.flame(words)
    until(lambda: any(27 in lab.logged(host) for host in nodes) or first.poll() is not None)
    first.send_signal(signal.SIGINT)
    first.wait(LIMIT_S)
    [run] = (lab.user / "sweep").glob("*_sim")
    assert RunDir(run).verdict.verdict == "INTERRUPTED"
    second = lab.flame(words)
    until(lambda: any(80 in lab.logged(host) for host in nodes) or second.poll() is not None)
    lost, other = "ab" if lab.logged("a") else "ba"
    kill(nodes[lost])
    slow.unlink()
    lab.check("sweep", second)
    resumed, moved = (min({*lab.logged(host)} - {1}) for host in (lost, other))  # 1 is a trial
    print(f"sweep: {lost} resumed at commit {resumed}, was killed at 80; {other} at {moved}")
    assert run.exists()
    assert 25 <= resumed < moved


def side_by_side(lab: Lab) -> None:
    """Both hosts must make whole runs at once, with the bits of local ones."""
    words = "run mine --yes --seeds 1,2,3,4,5,6 --set stop.rounds=30 --runs"
    assert lab.flame(f"{words} local --pool 0").wait(LIMIT_S) == 0
    assert lab.flame(f"{words} study --executor ray").wait(LIMIT_S) == 0
    local, away = (
        sorted(map(RunDir, (lab.user / runs).glob("*_sim")), key=lambda run: run.condition.seed)
        for runs in ("local", "study")
    )
    for both in zip(local, away, strict=True):
        assert cmp(*(run.path / "model.safetensors" for run in both), shallow=False)
    assert {run.world.executor for run in away} == {None}
    begun = sorted((datetime.strptime(run.label[:21], STAMP), run.verdict.wall_s) for run in away)
    overlaps = sum((b - a).total_seconds() < wall_s for (a, wall_s), (b, _) in pairwise(begun))
    counts = {host: lab.logged(host).count(29) // 2 for host in "ab"}
    print(
        f"study: whole runs by host {counts}, of which {overlaps} began beside another; equal bits"
    )
    assert min(*counts.values(), overlaps) > 0


class Sleeper:
    """A learner whose work takes a given time, and no CPU."""

    def __init__(self, seconds: float) -> None:
        self._seconds, self.facts = seconds, SimpleNamespace(device="cpu", data="", model="")

    def run(self, request: Request) -> Result:
        sleep(self._seconds)
        return Worked({"delta": THETA}, 1, 0.0, 0.0, 0.0)

    def moved(self) -> dict[str, float]:
        return {}

    def counts(self) -> dict[str, int]:
        return {}


def overhead() -> None:
    """Print the wall time of a task beyond its length: two at once, a cohort at a time."""
    ray = connect("ray")
    for length in LENGTHS_MS:
        make = partial(Sleeper, length / 1000)
        for name, executor in (("pool", Pool(make, 2)), ("ray", Ray(make, ray))):  # type: ignore[arg-type]
            walls = []
            for version in range(REPEATS + 1):
                theta = Tensor("float32", (1,), bytes([version, 0, 0, 0]))
                started = perf_counter()
                tickets = [
                    executor.submit(Work("t0", version, 0, seed, {"theta": THETA, "at": theta}))
                    for seed in range(COHORT)
                ]
                for ticket in tickets:
                    ticket.wait()
                walls.append((perf_counter() - started) * 2000 / COHORT)
            executor.close()
            print(f"{length} ms, {name}: {min(walls[1:]) - length:.2f} ms more", flush=True)


def main(names: Sequence[str]) -> None:
    """Run the named studies. The head has no CPU for tasks, so either other node may be killed."""
    with ExitStack() as scope:
        lab = Lab(scope)
        inline = lab.flame("run mine --yes --pool 0 --runs inline")
        client = ["--ray-client-server-port", "10001"]
        lab.node("a", 0, "--head", "--include-dashboard", "false", *client)
        assert inline.wait(LIMIT_S) == 0
        # Ray believes in these GPUs, and nothing computes on them.
        joining = ["--address", f"{A}:6379", "--num-gpus", "1"]
        joining += ["--min-worker-port", "21000", "--max-worker-port", "21999"]
        nodes = {host: lab.node(host, 1, *joining) for host in "ab"}
        if "run" in names:
            lab.check("run", lab.flame("run mine --yes --executor ray --gpus 0.5 --runs run"))
            assert [len({*lab.logged(host, 1)}) for host in nodes] == [1, 1]
        if "study" in names:
            side_by_side(lab)
        if "client" in names:
            lab.check("client", lab.flame(f"sweep mine --executor ray://{A} --runs client"))
        if "overhead" in names:
            again = "from bench.real.ray_cluster import overhead; overhead()"
            assert lab.start("user", sys.executable, "-c", again).wait(LIMIT_S) == 0
        if "sweep" in names:
            interrupt_and_kill(lab, nodes)


if __name__ == "__main__":
    main(sys.argv[1:] or ["run", "study", "client", "overhead", "sweep"])
