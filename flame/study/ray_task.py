"""The parts of a sweep that run in the processes of a Ray cluster (`ray_sweep`)."""

from asyncio import Queue
from collections import defaultdict
from collections.abc import Hashable
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from socket import gethostname
from tempfile import TemporaryDirectory
from time import monotonic
from typing import Any, NamedTuple

from flame.core.progress import Progress
from flame.launch.folder.stop_requests import request_stop
from flame.runtime.compute.ray_executor import RayDriver, load_sent
from flame.runtime.storage.checkpoint import NAME as CHECKPOINT
from flame.store.rundir import RunDir
from flame.study.run_queue import ProgressRelay, QueuedRun, UiCall, describe_failure
from flame.study.run_transfer import Part, ReceivedRun, parts_of
from flame.system.warning import Notice

STOP = "stop"
ANSWER_S = 600.0
"""How long the mailbox may take to answer, or to pass a part on."""
PROGRESS_S = 2.0
BACKUP_SHARE = 0.05
"""The share of its time that a simulation may spend on sending copies."""


class Mailbox:
    """A Ray actor with two queues for each task: for what it sends, and for a request to stop.

    `ray.cancel` won't do for Ctrl-C: a cancelled task can't send its run any more.
    """

    def __init__(self) -> None:
        self._queues = defaultdict[Hashable, Queue[Any]](Queue)

    async def put(self, queue: Hashable, message: Any, *, wait: bool = False) -> None:
        """wait: until it is taken, so that a sender waits for the disk of the receiver."""
        self._queues[queue].put_nowait(message)
        if wait:
            await self._queues[queue].join()

    async def take(self, queue: Hashable) -> Any:
        message = await self._queues[queue].get()
        self._queues[queue].task_done()
        return message


class HostFailure(NamedTuple):
    """An error on a host. node: Ray's id of that host."""

    node: str
    text: str


def simulate_away(*arguments: Any) -> HostFailure | None:
    """Call `_simulate`, and return its error with the name of this host."""
    import ray

    try:
        _simulate(*arguments)
    except Exception as error:  # the user's code may raise anything
        node = ray.get_runtime_context().get_node_id()
        return HostFailure(node, f"on {gethostname()}: {describe_failure(error)}")
    return None


def _simulate(
    origin: RayDriver, sent: bytes, begun: list[Any], mailbox: Any, number: int, backup_s: float
) -> None:
    """Run a job in a temporary folder, and send the run home.

    begun: references to the parts of the run to resume.
    backup_s: the least time between two copies of the unfinished run.
    """
    job: QueuedRun = load_sent(origin, sent)
    with TemporaryDirectory(prefix="flame-") as folder:
        with closing(ReceivedRun(runs := Path(folder))) as copy:
            for part in begun:
                copy.add(part.future().result(ANSWER_S))
        if copy.path is not None:
            RunDir(copy.path).trust_code()  # it has the fingerprint of the job's own code
        courier = _Courier(mailbox, number, runs, job.runs, backup_s)
        courier.send_home(replace(job, runs=runs).run(courier).path)


class _Courier(ProgressRelay):
    """Sends a run home when it has a new checkpoint. The simulation pauses, so the files agree."""

    def __init__(self, mailbox: Any, number: int, runs: Path, home: Path, least_s: float) -> None:
        super().__init__(self._put_newest)
        self._newest, self._shown = dict[str, UiCall](), 0.0
        self._mailbox, self._number, self._runs, self._least_s = mailbox, number, runs, least_s
        self._due, self._sent = monotonic() + least_s, 0
        self._home = home

    def started(self, name: str, world: str) -> None:
        self._run = self._runs / name
        self._mailbox.take.remote((self._number, STOP)).future().add_done_callback(self._stop)
        self.report("started", name, world)

    def closed(self, now_ns: int, wall_s: float, at: Progress, in_flight: int) -> None:
        self.report("closed", now_ns, wall_s, at, in_flight)
        if (now := monotonic()) < self._due or not (self._run / CHECKPOINT).exists():
            return
        if (written := (self._run / CHECKPOINT).stat().st_mtime_ns) != self._sent:
            self.send_home(self._run)
            self._sent = written
            self._due = now + max(self._least_s, (monotonic() - now) / BACKUP_SHARE)

    def send_home(self, run: Path) -> None:
        for part in parts_of(run):
            self._put(part)

    def on_notice(self, notice: Notice) -> None:
        """Name the launcher's folder, since this one is deleted after the run."""
        text = notice.text.replace(str(self._runs), str(self._home))
        self.report("on_notice", notice._replace(text=text))

    def _put_newest(self, report: UiCall) -> None:
        """Each message waits for the launcher, so most rounds and scores are skipped."""
        self._newest[report.method] = report
        if report.method not in ("closed", "evaluated") or monotonic() > self._shown + PROGRESS_S:
            for each in self._newest.values():
                self._put(each)
            self._newest, self._shown = {}, monotonic()

    def _put(self, message: UiCall | Part) -> None:
        self._mailbox.put.remote(self._number, message, wait=True).future().result(ANSWER_S)

    def _stop(self, _: object) -> None:
        with suppress(OSError):  # the run has ended, and its folder is gone
            request_stop(self._run, "its sweep was interrupted")
