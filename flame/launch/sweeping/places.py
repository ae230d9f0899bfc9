"""The `Place` of this host: each run has a process of its own, with its cores and its GPU."""

import os
import pickle
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from itertools import count, cycle, islice
from multiprocessing.connection import Connection
from threading import Lock
from warnings import simplefilter

from flame.config.plug_in_code import pickle_with_code
from flame.launch.sweeping.crew import KILLED, End, Job, NotBegun, describe_failure
from flame.launch.sweeping.relay import Relay, Report
from flame.launch.ui import Ui
from flame.runtime.compute.executors import enter_process, fork_server, without_main
from flame.runtime.compute.learner import device_for
from flame.runtime.compute.pool_process import END_S
from flame.system.allocation import CORES, usable_cores
from flame.system.processes import block_ctrl_c
from flame.user_code.values import ValuesWarning

MakeUi = Callable[[Callable[[Report], None]], Ui]
"""Makes the `Ui` of a run, given what sends a report to the launcher."""


class ValuesRefused(str):
    """The end of a run that hasn't begun, since its process lacks a value of the script."""

    __slots__ = ()


def shares_of_cores(cores: int, at_once: int, runs: int) -> Iterator[int]:
    """Yield the cores of each run. The last runs share all of them, so that none stays idle."""
    for begun in count(0, at_once):
        together = runs - begun if 0 < runs - begun < at_once else at_once
        yield from [max(1, cores // together)] * at_once


class Processes:
    """relay: passes on what the runs show. gpus: are dealt to the runs in turn.

    runs: how many will be started, if that is known.
    """

    def __init__(
        self, at_once: int, relay: MakeUi = Relay, gpus: Sequence[str] = (), runs: int = 0
    ) -> None:
        self.at_once, self._relay, self._starting = at_once, relay, Lock()
        self._free_gpus = deque(islice(cycle(gpus), at_once))
        self._cores = shares_of_cores(usable_cores(), at_once, runs)

    def start(self, job: Job) -> "_Process":
        with self._starting, without_main(), ExitStack() as taken:
            cores = next(self._cores)
            if self._free_gpus and device_for(job.condition, job.world.device) != "cpu":
                gpu = self._free_gpus.popleft()
                taken.callback(self._free_gpus.append, gpu)
                # A pool would take the memory that is meant for the other runs.
                job = replace(job, world=job.world.model_copy(update={"device": gpu, "pool": 0}))
            process = _Process(job, self._relay, {**os.environ, CORES: str(cores)})
            process.taken = taken.pop_all()
        return process


class _Process:
    """taken: gives its GPU back."""

    def __init__(self, job: Job, relay: MakeUi, environment: dict[str, str]) -> None:
        self.taken = ExitStack()
        context, self._is_stopped = fork_server(), False
        self._pipe, theirs = context.Pipe(duplex=False)
        # Loading a job executes the user's modules, which need the environment, and may fail.
        arguments = pickle_with_code(job), relay, environment, theirs
        self._process = context.Process(target=_main, args=arguments)
        with theirs:
            self._process.start()

    def receive(self, seconds: float) -> Report | End | None:
        try:
            message: Report | End | None = self._pipe.recv() if self._pipe.poll(seconds) else None
        except (EOFError, OSError):
            if self._is_stopped:  # a run that has begun ends in order
                raise NotBegun from None
            return f"{KILLED}; if memory ran out, use `--pool 0`, or fewer `--jobs` in a sweep"
        if isinstance(message, End):
            self._process.join(END_S)
        return message

    def stop(self) -> None:
        self._is_stopped = True
        self._process.terminate()

    def close(self) -> None:
        self._process.kill()
        self._process.join(END_S)
        self._pipe.close()
        self.taken.close()


def _main(job: bytes, relay: MakeUi, environment: dict[str, str], pipe: Connection) -> None:
    def send(message: Report | End) -> None:
        with suppress(OSError):  # the launcher has ended, and this run is about to
            pipe.send(message)

    # The launcher passes Ctrl-C on. A real run that also got it itself would count it twice.
    block_ctrl_c()
    enter_process(environment)
    simplefilter("error", ValuesWarning)
    try:
        send(pickle.loads(job).run(relay(send)))
    except ValuesWarning as warning:
        send(ValuesRefused(warning))
    except Exception as error:  # the other runs go on
        send(describe_failure(error))
