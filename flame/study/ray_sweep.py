"""Runs the simulations of a sweep as tasks of a Ray cluster, whose hosts share no folder.

A task (`ray_task`) sends its run home in parts: when it ends, and now and then after a checkpoint.
If its host is lost, another one resumes from what has arrived. The parts pass through a `Mailbox`
on the head node. Ray's generators would stream them too, but not for `ray://`.

A host that can't start a run, as when it lacks the data, fails at once and so would get all others
too. Such a run is therefore tried on each of the other hosts.

A run sends at most one copy in 30 s, and spends at most a twentieth of its time on that.
"""

from concurrent.futures import FIRST_COMPLETED, wait
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import count
from math import inf
from time import monotonic
from typing import Any

from flame.config.plug_in_code import CODE_LOCK, code_with_values, pickle_with_code
from flame.errors import ConfigError
from flame.launch.lifecycle import run_at
from flame.runtime.compute.ray_executor import RECHECK_S, SPREAD, caller, check_fit, connect
from flame.store.rundir import RunDir
from flame.study.ray_task import ANSWER_S, STOP, HostFailure, Mailbox, simulate_away
from flame.study.run_queue import End, NotBegun, QueuedRun, UiCall, describe_failure
from flame.study.run_transfer import ReceivedRun, parts_of
from flame.system.warning import Notice
from flame.tasks.task import TaskWarning
from flame.user_code.stored_code import adopt

RETRIES = 3
BACKUP_S = 30.0
"""The least time between two copies of a running simulation."""
QUEUED = 256
"""So many simulations may wait for a host, which tells an autoscaler to add some."""
MAILBOX = {"num_cpus": 0, "resources": {"node:__internal_head__": 0.001}, "max_concurrency": 10**5}


class Cluster:
    """A `Place`. Raises ConfigError if no host can take a simulation.

    where: the cluster, as in `World.executor`.
    memory, gpus: the bytes, and the share of a GPU, that a simulation needs.
    at_once: by default more than fit, as Ray knows how many do.
    """

    def __init__(
        self, where: str, memory: int, at_once: int | None = None, gpus: float = 0.0
    ) -> None:
        self.ray = connect(where)
        self.check_fit = partial(check_fit, self.ray, gpus, memory)
        self.check_fit()
        self.at_once = at_once or int(self.ray.cluster_resources()["CPU"]) + QUEUED
        self.mailbox = self.ray.remote(**MAILBOX)(Mailbox).remote()
        self.numbers, self.arrays = count(), dict[str, Any]()
        self.simulate = self.ray.remote(
            memory=memory, num_gpus=gpus, scheduling_strategy=SPREAD, max_retries=0
        )(simulate_away)

    def start(self, job: QueuedRun) -> "_Task":
        return _Task(self, job)


class _Task:
    """A job on the cluster, and the newest copy of its run on this host."""

    def __init__(self, cluster: Cluster, job: QueuedRun) -> None:
        self._cluster, self._ray, self._mailbox = cluster, cluster.ray, cluster.mailbox
        with CODE_LOCK:
            code = code_with_values(job.condition)
            self._caller = caller(cluster.ray, code, cluster.arrays)
        adopt(code)
        # The host decides for itself, among the copies that it gets.
        self._job = replace(job, resume=True, decision=None)
        self._home = ReceivedRun(job.runs, job.decision.run if job.decision else None)
        self._retries, self._is_stopped, self._checked = 0, False, -inf
        self._unfit: list[str] = []
        try:
            self._submit()
        except BaseException:
            self._home.close()
            raise

    def _submit(self) -> None:
        cluster, job, path = self._cluster, self._job, self._home.path
        self._number, self._has_begun = next(cluster.numbers), False
        # The object store moves to disk what doesn't fit.
        begun = [self._ray.put(part) for part in parts_of(path)] if path else []
        options: dict[str, Any] = {"num_cpus": job.condition.threads}
        if self._unfit:
            options["label_selector"] = {"ray.io/node-id": f"!in({','.join(self._unfit)})"}
        self._task = cluster.simulate.options(**options).remote(
            self._caller, pickle_with_code(job), begun, self._mailbox, self._number, BACKUP_S
        )
        self._ended = self._task.future()
        self._next = self._mailbox.take.remote(self._number).future()

    def receive(self, seconds: float) -> UiCall | End | None:
        if monotonic() > self._checked + RECHECK_S:
            self._checked = monotonic()
            self._cluster.check_fit(cpus=self._job.condition.threads, without=self._unfit)
        if not wait([self._next, self._ended], seconds, FIRST_COMPLETED).done:
            return None
        if self._ended.done():  # None goes behind all that it has sent
            self._mailbox.put.remote(self._number, None)
        if (message := self._next.result(ANSWER_S)) is None:
            return self._end()
        self._next = self._mailbox.take.remote(self._number).future()
        if isinstance(message, UiCall):
            self._has_begun |= message.method == "started"
            return message
        self._home.add(message)
        return None

    def _end(self) -> UiCall | End:
        """Start a task again that has ended without a verdict, unless its own code has failed."""
        error, path = self._ended.exception(), self._home.path
        failure = self._ended.result() if error is None else None
        if failure is not None:
            return self._try_another_host(failure)
        if error is None and path and (verdict := RunDir(path).verdict):
            return run_at(path, verdict)
        if self._is_stopped and not self._has_begun:
            raise NotBegun
        is_own = isinstance(error, self._ray.exceptions.RayTaskError)
        if is_own or self._is_stopped or self._retries == RETRIES:
            cause = getattr(error, "cause", None) or error  # without Ray's own stack trace
            return describe_failure(cause or ConnectionError("its run didn't come back"))
        self._retries += 1
        self._home.drop_unfinished()
        self._submit()
        return UiCall("", "on_notice", (Notice("moved from a lost process"),))

    def _try_another_host(self, failure: HostFailure) -> UiCall | End:
        if self._has_begun or self._is_stopped:
            return failure.text
        self._unfit.append(failure.node)
        try:
            self._cluster.check_fit(cpus=self._job.condition.threads, without=self._unfit)
        except ConfigError:  # it has failed on all that could take it
            return failure.text
        self._submit()
        moved = Notice(f"moved to another host, as it failed {failure.text}", TaskWarning)
        return UiCall("", "on_notice", (moved,))

    def stop(self) -> None:
        self._is_stopped = True
        if self._has_begun:
            self._mailbox.put.remote((self._number, STOP), None)
        else:
            self._ray.cancel(self._task, force=True)

    def close(self) -> None:
        self._home.close()
        with suppress(Exception):  # the cluster may be gone
            self._mailbox.put.remote((self._number, STOP), None)  # or that wait would never end
            self._ray.cancel(self._task, force=True)
