"""Runs tasks on a Ray cluster: `flame run ... --executor ray` (docs/speed.md#clusters).

Ray chooses the processes, moves the tensors, and repeats the tasks of a process or host that was
lost. Each model version is stored once, and each process creates its learner once. Results come
with a description of their host, since another kind of host may round differently.

If work may be cancelled, the cluster gets only as much as it can begin at once, in the order in
which it is due. Ray can't take a task back without interrupting a process.
"""

import logging
import os
import sys
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, lru_cache, partial
from heapq import nsmallest
from math import ceil
from queue import SimpleQueue
from socket import gethostname
from traceback import format_exc
from typing import Any, NamedTuple

import numpy as np

from flame.config.plug_in_code import load_with_code, pickle_with_code
from flame.core.computations import Request, weights_of, with_weights
from flame.core.tensor import Tensor
from flame.errors import ConfigError
from flame.runtime.compute.executors import Finished, Ticket, TimedTicket, attempt
from flame.runtime.compute.learner import Learner
from flame.runtime.storage.run_files import data_digest, describe_host
from flame.store.provenance import Host
from flame.system.flame_source import code_digest
from flame.system.tracebacks import describe_error
from flame.user_code.code_copy import Code, running_code
from flame.user_code.data_store import locate, mapped, store
from flame.user_code.inputs.record import Input
from flame.user_code.inputs.recorder import current_recorder
from flame.user_code.module_values import LostValues
from flame.user_code.secrets import IGNORES
from flame.user_code.secrets_in_source import named_variables

CLIENT_PORT = 10001
ATTEMPTS = 3
NOT_STARTED = "Starting Ray client server failed"
"""Ray's answer if the process that it forked for a client has died at once, which happens."""
SPREAD = "SPREAD"
"""Ray's strategy that uses all hosts. By default, tasks stay on the host that has the weights."""
VERSIONS = 8
"""Number of model versions that are kept in the object store for further tasks."""
BATCH_S = 0.02
"""Short tasks are sent in batches of about this length, as each batch costs about a millisecond."""
RECHECK_S = 60.0
"""Seconds between two checks that waiting tasks still have a host."""

Weights = tuple[tuple[str, Tensor], ...]
"""What tasks of the same model version have in common. Tensors compare by digest."""
Answer = tuple[str, Host | None, list[str], list[Finished], list[Input]]
"""The name and the description of a host, its `Learner.fallbacks`, its results for a batch, and
what the user's code has newly read there.

A host that can't load the task has no description.
"""


class RayDriver(NamedTuple):
    """The program that sends the tasks: its version of flame, its folder and its command line.

    arrays: Ray's reference to the content of each file with data of the user's code.
    variables: those of its environment that the user's source names.
    """

    code: str
    folder: str
    arguments: list[str]
    arrays: dict[str, Any]
    variables: dict[str, str]


def connect(where: str) -> Any:
    """Return the module `ray`, connected to a cluster until this process ends.

    where: `ray` for the cluster that this host belongs to, or else a new one on this host alone;
        `ray://HOST[:PORT]` for that of another host.

    Raises ConfigError if Ray isn't installed or the cluster doesn't answer.
    """
    os.environ.setdefault("RAY_USAGE_STATS_ENABLED", "0")
    try:
        import ray
    except ImportError:
        raise ConfigError(
            f"`executor: {where}` needs the package `ray`",
            "install it: `pip install 'ray[client]'`",
        ) from None
    if not ray.is_initialized():
        host = where.partition("://")[2]
        address = host and f"ray://{host if ':' in host else f'{host}:{CLIENT_PORT}'}"
        try:
            _connect(ray, address or None, ATTEMPTS)
        except ConnectionError as error:
            raise ConfigError(
                f"`executor: {where}`: the Ray cluster doesn't answer: {error}",
                "start it with `ray start --head`; if it has ended, `ray stop` forgets it",
            ) from None
    return ray


def _connect(ray: Any, address: str | None, attempts: int) -> None:
    try:
        ray.init(address, include_dashboard=False, log_to_driver=False, logging_level=logging.ERROR)
    except ConnectionError as error:
        if attempts == 1 or NOT_STARTED not in str(error):
            raise
        _connect(ray, address, attempts - 1)


def caller(ray: Any, code: Code, arrays: dict[str, Any]) -> RayDriver:
    """Describe this process to the cluster. arrays: those that it has, which this code's join."""
    of_script = (*map(str, code.cells.arrays), *code.cells.data) if code.cells else ()
    for file in map(locate, (*of_script, *(code.values.data if code.values else ()))):
        if str(file) not in arrays:
            arrays[str(file)] = ray.put(np.asarray(mapped(file)))
    return RayDriver(code_digest(), os.getcwd(), sys.argv, dict(arrays), named_variables())


def inputs_of(learner: Learner) -> str:
    """Return digests of the data, their split and the frozen weights, which hosts must share."""
    return f"{data_digest(learner.facts)} {learner.task.contents()} {learner.task.site_digests()}"


def check_fit(
    ray: Any, gpus: float = 0.0, memory: int = 0, cpus: int = 1, without: Collection[str] = ()
) -> None:
    """Raise ConfigError if no host has all that a task needs. Ray would wait for ever.

    without: the ids of hosts that don't count.
    """
    if gpus > 1 and gpus % 1:
        raise ConfigError(f"Ray can't give a task {gpus:g} GPUs", "use at most 1, or an integer")
    needs = {"CPU": cpus, "GPU": gpus, "memory": memory}
    hosts = [
        each["Resources"]
        for each in ray.nodes()
        if each["Alive"] and each.get("NodeID") not in without
    ]
    if any(all(host.get(name, 0) >= need for name, need in needs.items()) for host in hosts):
        return

    def words(amounts: dict[str, float]) -> str:
        cpu, gpu, size = (amounts.get(name, 0) for name in needs)
        gigabytes = f" and {size / 1e9:.1f} GB" if memory else ""
        return f"{cpu:g} CPU{f' and {gpu:g} GPU' if gpus else ''}{gigabytes}"

    raise ConfigError(
        f"a task needs {words(needs)}, but the hosts of the Ray cluster have"
        f" {', or '.join(sorted({*map(words, hosts)})) or 'ended'}",
        "add such a host with `ray start --address`" + (", or lower `--gpus`" if gpus else ""),
    )


def check_device(where: str, device: str, gpus: float) -> None:
    """Raise ConfigError if the processes of a cluster would use a GPU that isn't theirs.

    Ray shows a process the GPUs that it has reserved, as `cuda:0`. One that has reserved none sees
    all, so the process of every core would load the model onto the first.
    """
    if device.startswith("cuda") and device not in ("cuda", "cuda:0", "cuda:all"):
        raise ConfigError(
            f"`device: {device}` names GPUs, but Ray chooses them", "use `--device cuda` or `auto`"
        )
    if gpus or device in ("cpu", "mps"):
        return
    if device != "auto" or connect(where).cluster_resources().get("GPU"):
        raise ConfigError(
            f"with `device: {device}`, all processes of a Ray host would share its first GPU",
            "say how much of a GPU each needs, such as `--gpus 1` or `--gpus 0.25`, or use"
            " `--device cpu`",
        )


class Ray:
    """Runs tasks on the cluster that this process is connected to.

    make: creates a learner.
    gpus: share of a GPU that each task gets.
    cpus: its number of threads.
    """

    def __init__(
        self, make: Callable[[], Learner], ray: Any, gpus: float = 0.0, cpus: int = 1
    ) -> None:
        self._ray, self._make = ray, pickle_with_code(make)
        self.check_fit = partial(check_fit, ray, gpus, cpus=cpus)
        self.data: str | None = None
        """What `inputs_of` must return on each host; None for anything."""
        self.may_cancel = False
        """Whether work may be withdrawn."""
        self.on_host: Callable[[str, Host, list[str]], None] = lambda name, host, fallbacks: None
        """Gets what an `Answer` says of each host, once it has computed something."""
        self._recorder = current_recorder()
        self._hosts = SimpleQueue[tuple[str, Host, list[str]]]()
        self._reported = list[tuple[str, Host, list[str]]]()
        # With GPUs, Ray by default ends a process after each call, and with it the loaded model.
        self._compute = ray.remote(
            num_cpus=cpus, num_gpus=gpus, max_calls=0, scheduling_strategy=SPREAD
        )(_compute)
        self._store = lru_cache(VERSIONS)(lambda weights: ray.put(dict(weights)))
        there = ray.cluster_resources()
        self._slots = max(
            1, int(there.get("GPU", 0) / gpus if gpus else there.get("CPU", 1) / cpus)
        )
        self._tasks, self._seconds = 0, BATCH_S
        self._waiting: dict[_Claim, None] = {}
        self._running: dict[Any, Future[Finished]] = {}
        """Each batch that was sent, with the result of its last task."""

    @cached_property
    def _job(self) -> list[Any]:
        """In a list, so that Ray passes the reference, and a process fetches it only once."""
        return [self._ray.put((caller(self._ray, running_code(), {}), self._make, self.data))]

    def submit(self, task: Request) -> Ticket:
        """Accept a task. It is sent when the next result is read."""
        self._tasks += 1
        self._waiting[claim := _Claim(self, task)] = None
        return claim

    def withdraw(self, claim: "_Claim") -> None:
        """Forget a task, unless it has been sent."""
        self._waiting.pop(claim, None)

    def finish(self, needed: "_Claim") -> None:
        """Wait for a task, as long as there is a host for it, and keep the cluster busy."""
        self._send(self._next(needed))
        while not needed.future.done():
            makes_room = [*self._running.copy().values()] if self._waiting else []
            if not wait([needed.future, *makes_room], RECHECK_S, FIRST_COMPLETED).done:
                self.check_fit()
            if not needed.future.done():
                self._send(self._next(needed))
        self._report_hosts()

    def _next(self, needed: "_Claim") -> list["_Claim"]:
        if not self.may_cancel:
            return [*self._waiting]
        room = (self._slots - len(self._running)) * max(1, int(BATCH_S / self._seconds))
        count = max(room, needed in self._waiting)
        return nsmallest(count, self._waiting, lambda each: (each is not needed, each.due))

    def _send(self, claims: Sequence["_Claim"]) -> None:
        by_weights = defaultdict[Weights, list[_Claim]](list)
        for claim in claims:
            by_weights[tuple(weights_of(claim.task).items())].append(claim)
            del self._waiting[claim]
        for weights, alike in by_weights.items():
            size = max(1, min(ceil(len(alike) / self._slots), int(BATCH_S / self._seconds)))
            for start in range(0, len(alike), size):
                some = alike[start : start + size]
                bare = [with_weights(claim.task, {}) for claim in some]
                batch = self._compute.remote(self._job, self._store(weights), bare)
                self._running[batch] = some[-1].future
                futures = [claim.future for claim in some]
                batch.future().add_done_callback(partial(self._deliver, batch, futures))

    def _deliver(
        self, batch: Any, futures: Sequence[Future[Finished]], done: Future[Answer]
    ) -> None:
        self._running.pop(batch)
        error = done.exception()
        if error is None:
            name, host, fallbacks, results, read = done.result()
            if self._recorder is not None:
                self._recorder.add(read)
            if host is not None:
                self._hosts.put((name, host, fallbacks))
                self._seconds = max(results[-1].seconds, 1e-6)
        else:
            cause = getattr(error, "cause", None) or error  # without Ray's own stack trace
            results = [Finished(None, f"{type(cause).__name__}: {cause}", 0.0)] * len(futures)
        for future, finished in zip(futures, results, strict=True):
            future.set_result(finished)

    def _report_hosts(self) -> None:
        """Call `on_host` in the thread of the simulation."""
        while not self._hosts.empty():
            if (named := self._hosts.get()) not in self._reported:
                self._reported.append(named)
                self.on_host(*named)

    def counts(self) -> dict[str, int]:
        return {"tasks": self._tasks}

    def close(self) -> None:
        """Cancel what is unfinished. The processes stay for the next run of this program."""
        self._waiting.clear()
        for batch in tuple(self._running):
            self._ray.cancel(batch)


class _Claim(TimedTicket):
    def __init__(self, executor: Ray, task: Request) -> None:
        self._executor, self.task, self.future = executor, task, Future[Finished]()

    def wait(self) -> Finished:
        self._executor.finish(self)
        return self.future.result()

    def withdraw(self) -> bool:
        self._executor.withdraw(self)
        return True


# ---- in the processes of the cluster


def _compute(job: list[Any], weights: dict[str, Tensor], tasks: Sequence[Request]) -> Answer:
    name = gethostname()
    try:
        learner, host = _learner(*job)
    except Exception as error:  # loading the user's task may raise anything
        failure = Finished(None, describe_error(error), 0.0, traceback=format_exc())
        results, host, fallbacks = [failure] * len(tasks), None, []
    else:
        results = [attempt(learner, with_weights(task, weights)) for task in tasks]
        fallbacks = learner.fallbacks
    named = (replace(each, error=each.error and f"on {name}: {each.error}") for each in results)
    recorder = current_recorder()
    return name, host, fallbacks, [*named], recorder.take_new() if recorder else []


@lru_cache(1)
def _learner(job: Any) -> tuple[Learner, Host]:
    """Return this process's learner, and what it computes on. Another run replaces it."""
    origin, make, data = sys.modules["ray"].get(job)
    learner: Learner = load_sent(origin, make)()
    if data is not None and data != inputs_of(learner):
        raise ConfigError(
            f"{gethostname()} has other data or frozen weights than the host that started the run",
            "give all hosts the same data and model",
        )
    return learner, describe_host(learner.facts.device)


_TAKEN_VARIABLES: list[str] = []


def _take_variables(variables: dict[str, str]) -> None:
    """A host keeps what it has of its own, such as the folder of its data."""
    for name in _TAKEN_VARIABLES:  # those of an earlier run
        os.environ.pop(name, None)
    _TAKEN_VARIABLES[:] = variables.keys() - os.environ.keys()
    os.environ.update({name: variables[name] for name in _TAKEN_VARIABLES})


def load_sent(origin: RayDriver, sent: bytes) -> Any:
    """Unpickle what `pickle_with_code` made, in the caller's folder if that exists.

    Raises ConfigError if flame has another source here, or a library or a value is missing.
    """
    host = gethostname()
    if origin.code != code_digest():
        raise ConfigError(
            f"{host} has flame {code_digest()}, but the run was started by {origin.code}",
            "install the same version on all hosts",
        )
    with suppress(OSError):
        os.chdir(origin.folder)
    if origin.folder not in sys.path:
        sys.path.append(origin.folder)
    sys.argv = origin.arguments
    _take_variables(origin.variables)
    for file, reference in origin.arrays.items():
        if not locate(file).is_file():
            store(memoryview(sys.modules["ray"].get(reference)))
    try:
        return load_with_code(sent)
    except LostValues as lost:
        raise ConfigError(
            lost.what, f"{lost.hint}; if it changes no result, list it in `{IGNORES}`"
        ) from None
    except ModuleNotFoundError as error:
        raise ConfigError(
            f"{host} has no module `{error.name}`", "install it on all hosts"
        ) from None
