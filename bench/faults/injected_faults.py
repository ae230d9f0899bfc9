"""Faults in the code of a real run, for `bench/faults/explainer.py`.

`worker` and `server` replace the main functions of the processes, and install one fault. The
fault is a JSON object such as `{"what": "sleep", "id": 7, "seconds": 0.9}`. It is passed in the
environment variable `FAULT`, which also reaches processes that a fork server starts.
"""

import json
import os
import time
from collections.abc import Callable
from dataclasses import replace
from multiprocessing.connection import Connection
from typing import Any

from flame.core.messages import Message, Update
from flame.core.tensor import Tensor
from flame.policies.select import Random
from flame.real.processes import entry_points
from flame.real.transport.mqtt import MqttTransport
from flame.runtime.compute.executors import ComputeThread

FAULT = "FLAME_FAULT"


def worker(spec: entry_points.ProcessSpec, *rest: Any) -> None:
    """Run a worker with the fault of the environment."""
    _install(spec)
    entry_points.worker_main(spec, *rest)


def server(spec: entry_points.ProcessSpec, pipe: Connection) -> None:
    """Run a server with the fault of the environment."""
    _install(spec)
    entry_points.server_main(spec, pipe)


def _install(spec: entry_points.ProcessSpec) -> None:
    fault = json.loads(spec.environment.get(FAULT, "{}"))
    if fault:
        FAULTS[fault["what"]](fault)


def _replace_computation(fault: dict[str, Any], run: Callable[[Any, Any], Any]) -> None:
    """Compute the assignment `fault["id"]` by `run(learner, task)`."""
    plain = ComputeThread.submit

    def submit(self: ComputeThread, job: tuple[str, int], task: Any, due: int) -> None:
        if job[1] == fault["id"]:
            self._learner = _LearnerWithOneFault(self._learner, task, run)  # type: ignore[assignment]
        plain(self, job, task, due)

    ComputeThread.submit = submit  # type: ignore[method-assign]


class _LearnerWithOneFault:
    """A learner that computes one task by another function."""

    def __init__(self, learner: Any, task: Any, run: Callable[[Any, Any], Any]) -> None:
        self._learner, self._task, self._run = learner, task, run

    def __getattr__(self, name: str) -> Any:
        return getattr(self._learner, name)

    def run(self, task: Any) -> Any:
        return self._run(self._learner, task) if task is self._task else self._learner.run(task)


def _slow_computation(fault: dict[str, Any]) -> None:

    def run(learner: Any, task: Any) -> Any:
        time.sleep(fault["seconds"])
        return learner.run(task)

    _replace_computation(fault, run)


def _flip_bit(fault: dict[str, Any]) -> None:

    def run(learner: Any, task: Any) -> Any:
        result = learner.run(task)
        delta = result.sent["delta"]
        data = bytearray(delta.data)
        data[0] ^= 1
        return replace(
            result, sent=result.sent | {"delta": Tensor(delta.dtype, delta.shape, bytes(data))}
        )

    _replace_computation(fault, run)


def _disturb_sending(fault: dict[str, Any], drop: bool) -> None:
    """Drop the update `fault["id"]` each time it is sent, or send it late."""
    plain = MqttTransport.send

    def send(self: MqttTransport, to: str, src: str, msg: Message) -> None:
        hit = isinstance(msg, Update) and msg.id == fault["id"]
        if hit and not drop:
            time.sleep(fault["seconds"])
        if not (hit and drop):
            plain(self, to, src, msg)

    MqttTransport.send = send  # type: ignore[method-assign]


def _change_choice(fault: dict[str, Any]) -> None:
    """Make one selection depend on the process id."""
    plain, calls = Random.choose, [0]

    def choose(self: Random, view: Any, want: int, state: None) -> Any:
        chosen, after = plain(self, view, want, state)
        calls[0] += 1
        others = [node for node in view.free if node not in chosen]
        if calls[0] >= fault["call"] and others and chosen and not fault.get("done"):
            fault["done"] = True
            chosen = sorted([*chosen[1:], others[os.getpid() % len(others)]])
        return chosen, after

    Random.choose = choose  # type: ignore[method-assign]


FAULTS = {
    "sleep": _slow_computation,
    "drop": lambda fault: _disturb_sending(fault, drop=True),
    "hold": lambda fault: _disturb_sending(fault, drop=False),
    "choose": _change_choice,
    "round": _flip_bit,
}
