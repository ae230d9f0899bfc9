"""Lets the jobs of several clients share a GPU, in one thread (`flame.tasks.pytorch.cuda_graphs`).

Each job runs in a greenlet. It queues all its steps on the GPU and pauses, and the next one begins.
Jobs go on in the order in which they have paused. Those that aren't needed yet stay paused while
the simulation continues, so the GPU also works while the server does.
"""

from collections import Counter
from contextvars import copy_context
from time import perf_counter
from traceback import clear_frames

from greenlet import getcurrent, greenlet

from flame.core.computations import Request, Result, Work
from flame.runtime.compute.executors import Deferred, Finished, Inline, attempt
from flame.runtime.compute.learner import Learner
from flame.tasks.gpu_wait import PAUSE


def in_this_process(learner: Learner) -> Inline:
    """Return the executor that suits the learner's device."""
    can_overlap = learner.facts.device != "cpu" and learner.task.is_repeatable
    return Overlapping(learner) if can_overlap else Inline(learner)


class _Job:
    """seconds, moved: as in `Finished`, without the time in which it was paused."""

    def __init__(self, learner: Learner, request: Request) -> None:
        def pause() -> None:
            getcurrent().parent.switch()
            learner.task.resume_request()

        def run() -> Result:
            PAUSE.set(pause)
            return learner.respond(request)

        self.greenlet = greenlet(run)
        self.greenlet.gr_context = copy_context()
        self.seconds, self.moved = 0.0, Counter[str]()


class Overlapping(Inline):
    """Keeps as many jobs on the GPU as the task has room for."""

    def __init__(self, learner: Learner) -> None:
        super().__init__(learner)
        self._paused: dict[Deferred, _Job] = {}

    def finish(self, needed: Deferred) -> None:
        task = self._learner.task
        if task.jobs_at_once() == 1 and not self._paused:
            super().finish(needed)
            return
        if not isinstance(needed.task, Work):
            super().finish(needed)
            if needed.finished and (error := needed.finished.raised):
                self._try_alone(needed, error)
            return
        waiting = self._in_order(needed)
        next(waiting)
        if needed not in self._paused:
            while len(self._paused) >= task.jobs_at_once():
                self._advance(next(iter(self._paused)))
            self._advance(needed)
        while needed.finished is None:
            while len(self._paused) < task.jobs_at_once() and (each := next(waiting, None)):
                self._advance(each)
                if each not in self._paused:  # it has left nothing to the GPU, so nothing is gained
                    break
            if self._paused:  # after an error, all have ended
                self._advance(next(iter(self._paused)))
        self._forget_finished()

    def _advance(self, deferred: Deferred) -> None:
        """Begin or continue a job, until it pauses or ends."""
        learner, started = self._learner, perf_counter()
        job = self._paused.pop(deferred, None) or _Job(learner, deferred.task)
        learner.moved()  # as in `attempt`
        try:
            with learner.threads():
                result = job.greenlet.switch()
        except Exception as error:  # user code may raise anything; a usual attempt reports it
            self._try_alone(deferred, error)
            return
        job.seconds += perf_counter() - started
        job.moved.update(learner.moved())
        if job.greenlet.dead:
            deferred.finished = Finished(result, None, job.seconds, dict(job.moved))
        else:
            self._paused[deferred] = job

    def _try_alone(self, deferred: Deferred, error: Exception) -> None:
        """Compute a failed request again, once the other jobs have given their memory back."""
        self._learner.task.stop_overlapping(error)
        clear_frames(error.__traceback__)  # they hold a replica, and the tensors of its pass
        while self._paused:
            self._advance(next(iter(self._paused)))
        self._learner.task.free_device()
        deferred.finished = attempt(self._learner, deferred.task, is_inline=True)

    def close(self) -> None:
        while self._paused:
            self._paused.popitem()[1].greenlet.throw()
        self._learner.task.free_device()
        super().close()
