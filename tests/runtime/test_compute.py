"""Executors: they try a task twice, and take the earliest due first.

Tasks run in the calling thread, in processes, or in a thread beside the main loop.
"""

import os
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from queue import SimpleQueue
from threading import Event
from time import monotonic_ns
from types import SimpleNamespace

import pytest

from flame.config.condition import Condition
from flame.core.computations import Evaluate, Evaluated, Request, Result, Work, Worked
from flame.runtime.compute.executors import Computed, ComputeThread, Inline, attempt
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.compute.pool import Pool
from tests.stage import condition, numbers
from tests.waiting import EVENT_S

"""Seconds after which a thread counts as lost; nothing here takes any."""
THETA = numbers(0.0, 0.0)


def work(number: int, node: str = "t0") -> Work:
    return Work(node, 0, 0, number, {"theta": THETA})


class Script:
    """A learner that records its tasks.

    fails: how often each task fails before it succeeds.
    """

    facts = SimpleNamespace(layout=SimpleNamespace(size=10**6))
    task, may_be_cancelled = SimpleNamespace(is_repeatable=True), False
    ahead = SimpleNamespace(expect=lambda requests: None)

    def __init__(self, fails: int = 0) -> None:
        self.fails, self.ran = fails, list[int]()

    def moved(self) -> dict[str, float]:
        return {"to_host": 0.0}

    def counts(self) -> dict[str, int]:
        return {"hits": 3}

    def run(self, task: Request) -> Result:
        if isinstance(task, Evaluate):
            return Evaluated(0.0, 1.0, 1)
        self.ran.append(task.seed)
        if self.fails:
            self.fails -= 1
            raise ArithmeticError(f"no tangent at {task.seed}")
        return Worked({"delta": THETA}, 1, float(task.seed), 0.0, 0.0)


class AlwaysFails:
    """A learner whose tasks always fail. A pool creates it in its own process."""

    def __init__(self, of: Condition) -> None:
        self.inner = open_learner(of)

    def run(self, task: Request) -> Result:
        raise MemoryError("full")

    def moved(self) -> dict[str, float]:
        return {}

    def counts(self) -> dict[str, int]:
        return {}


class Environment:
    """A learner that fails with the environment variable that it read when it was created."""

    def __init__(self) -> None:
        self.value = os.environ["FLAME_TEST"]

    def run(self, task: Request) -> Result:
        raise KeyError(self.value)

    def moved(self) -> dict[str, float]:
        return {}

    def counts(self) -> dict[str, int]:
        return {"made": 1} | ({"path": 1} if "PATH" in os.environ else {})


def error_of(finished) -> str:
    """Return the message, which has to be followed by the line that raised it."""
    message, place = finished.error.split("\n")
    assert "of `test_compute.py`: raise " in place
    return message


class TestAttempt:
    """A failed task is tried once more."""

    def test_a_failed_task_is_tried_again(self) -> None:
        learner = Script(fails=1)
        finished = attempt(learner, work(5))
        assert finished.error is None
        assert finished.result is not None
        assert learner.ran == [5, 5]

    def test_an_interrupt_is_not_a_failure(self) -> None:
        class Interrupted(Script):
            def run(self, task: Request) -> Result:
                raise KeyboardInterrupt

        with pytest.raises(KeyboardInterrupt):
            attempt(Interrupted(), work(5))


def test_inline_runs_a_task_when_its_result_is_asked_for() -> None:
    learner = Script()
    executor = Inline(learner)
    first, second = executor.submit(work(1)), executor.submit(work(2))
    assert learner.ran == []
    second.wait()
    first.wait()
    assert learner.ran == [2, 1]
    assert executor.counts() == {"tasks": 2, "hits": 3}
    executor.close()


class TestPool:
    """Processes that each have their own learner."""

    def test_short_tasks_are_sent_together(self) -> None:
        of = condition()
        pool, inline = Pool(partial(open_learner, of), 1), Inline(open_learner(of))
        try:
            [process], batches = pool.processes, []
            run = process.run

            def counted(tasks):
                batches.append(len(tasks))
                return [replace(each, seconds=seconds) for each in run(tasks)]

            process.run = counted
            results = [inline.submit(work(seed)).wait().result for seed in range(12)]
            for seconds in (0.00101, 1.0):
                pool.seconds = {"work": seconds, "evaluate": 1e-6}
                claims = [pool.submit(work(seed)) for seed in range(12)]
                assert [claim.wait().result for claim in reversed(claims)] == results[::-1]
            assert batches == [5, 5, 2] + [1] * 12
        finally:
            pool.close()

    @pytest.mark.slow
    @pytest.mark.parametrize("value", ["one", "two"])
    def test_its_processes_get_the_current_environment(
        self, value: str, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """The fork server of an earlier pool still runs, with an older environment."""
        monkeypatch.setenv("FLAME_TEST", value)
        pool = Pool(Environment, 1)  # type: ignore[arg-type]
        try:
            assert error_of(pool.submit(work(1)).wait()) == f"KeyError: '{value}'"
            assert pool.counts() == {"tasks": 1, "made": 1, "path": 1}
        finally:
            pool.close()

    @pytest.mark.slow
    def test_removed_variables_are_removed_in_its_processes(
        self, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """`PATH` was set when the fork server started."""
        monkeypatch.setenv("FLAME_TEST", "x")
        for made in ({"made": 2, "path": 2}, {"made": 2}):
            pool = Pool(Environment, 2)  # type: ignore[arg-type]
            try:
                assert pool.counts() == {"tasks": 0} | made
            finally:
                pool.close()
            monkeypatch.delenv("PATH", raising=False)

    def test_after_closing_it_refuses_tasks(self) -> None:
        pool = Pool(partial(AlwaysFails, condition()), 1)  # type: ignore[arg-type]
        pool.close()
        with pytest.raises(RuntimeError, match="after shutdown"):
            pool.submit(work(1))

    def test_a_failure_is_returned_as_an_answer(self) -> None:
        pool = Pool(partial(AlwaysFails, condition()), 1)  # type: ignore[arg-type]
        try:
            finished = pool.submit(work(1)).wait()
        finally:
            pool.close()
        assert (finished.result, error_of(finished)) == (None, "MemoryError: full")


class Held(Script):
    """A learner that blocks in task 0 until the test continues."""

    def __init__(self) -> None:
        super().__init__()
        self.entered, self.go = Event(), Event()

    def run(self, task: Request) -> Result:
        result = super().run(task)
        if isinstance(task, Work) and task.seed == 0:
            self.entered.set()
            assert self.go.wait(EVENT_S)
        return result


@pytest.fixture
def beside() -> Callable[[Script], tuple[ComputeThread, "SimpleQueue[Computed]"]]:
    """Return a function that creates a ComputeThread, and the queue of its results."""

    def make(learner: Script) -> tuple[ComputeThread, "SimpleQueue[Computed]"]:
        ended: SimpleQueue[Computed] = SimpleQueue()
        return ComputeThread(learner, ended.put), ended

    return make


Make = Callable[[Script], tuple[ComputeThread, "SimpleQueue[Computed]"]]


class TestBeside:
    """A thread beside the main loop, which takes the earliest due first."""

    def test_the_earliest_due_goes_first_and_ties_in_order_of_arrival(self, beside: Make) -> None:
        learner = Held()
        executor, ended = beside(learner)
        executor.submit(("t0", 0), work(0), due=99)
        assert learner.entered.wait(EVENT_S)
        for job, due in ((1, 30), (2, 10), (3, 20), (4, 10), (5, 5)):
            executor.submit(("t0", job), work(job), due)
        learner.go.set()
        assert [ended.get(timeout=EVENT_S).job[1] for _ in range(6)] == [0, 5, 2, 4, 3, 1]
        assert learner.ran == [0, 5, 2, 4, 3, 1]
        executor.close()

    def test_a_failure_does_not_end_the_thread(self, beside: Make) -> None:
        executor, ended = beside(Script(fails=2))
        executor.submit(("t0", 1), work(1), due=0)
        assert error_of(ended.get(timeout=EVENT_S).finished) == "ArithmeticError: no tangent at 1"
        executor.submit(("t0", 2), work(2), due=0)
        assert ended.get(timeout=EVENT_S).finished.error is None
        executor.close()

    def test_it_knows_how_long_the_current_task_has_run(self, beside: Make) -> None:
        learner, started = Held(), monotonic_ns()
        executor, ended = beside(learner)
        assert executor.computing() == 0
        executor.submit(("t0", 0), work(0), due=0)
        assert learner.entered.wait(EVENT_S)
        first = executor.computing()
        assert 0 < first <= executor.computing() <= monotonic_ns() - started
        learner.go.set()
        ended.get(timeout=EVENT_S)
        assert executor.computing() == 0
        executor.close()

    def test_closing_ends_an_idle_thread(self, beside: Make) -> None:
        executor, ended = beside(Script())
        executor.submit(("t0", 1), work(1), due=0)
        ended.get(timeout=EVENT_S)
        executor.close()
        executor._thread.join(EVENT_S)
        assert not executor._thread.is_alive()

    def test_closing_does_not_wait_for_the_current_task(self, beside: Make) -> None:
        learner = Held()
        executor, ended = beside(learner)
        executor.submit(("t0", 0), work(0), due=0)
        assert learner.entered.wait(EVENT_S)
        executor.submit(("t0", 1), work(1), due=0)
        executor.close()  # returns while task 0 runs
        learner.go.set()
        assert ended.get(timeout=EVENT_S).job == ("t0", 0)
        executor._thread.join(EVENT_S)
        assert not executor._thread.is_alive()
        assert learner.ran == [0]
        assert ended.empty()
