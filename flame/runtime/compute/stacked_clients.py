"""Computes the work of many clients at once, for models so small that a call takes longer than its
arithmetic.

Each piece of work runs in a greenlet. Where it needs a gradient or slopes it pauses. When all have
paused or ended, the task computes those with one size of batch in one call (`OpenTask.stack`). So
this works with every method. Plain SGD pauses only once, for all its steps (`OpenTask.descents`).

Sums over a stack may round differently. So a simulation first compares the results of a cohort
(`why_alone`), and stacks only if they are close. In the exact tier they must be equal, unless the
user allows rounding.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from copy import copy
from functools import cached_property, partial
from itertools import islice
from time import perf_counter
from typing import Any, NamedTuple

import numpy as np
from greenlet import getcurrent, greenlet
from numpy.typing import NDArray

from flame.config.condition import Condition
from flame.config.rounds import plans_work
from flame.core.computations import Request, Result, Work, Worked
from flame.methods.algorithm import Algorithm
from flame.runtime.compute.executors import MOST, Deferred, Finished, Inline, attempt
from flame.runtime.compute.learner import Learner
from flame.tasks.task import Descent, Objective, OpenTask, Rows
from flame.tasks.task_views import view_of
from flame.vectors import Vector, from_bfloat16, tensor, vector

ROUNDING = 1e-3
"""The largest relative difference of an update that counts as rounding."""
STACKED_BYTES = 128 << 20
"""The models of the clients that are computed together."""
TIPPED = 0.1
"""The share of updates that may differ more: rounding can tip a ReLU or a choice of the top k."""


class Stacked(Inline):
    """Runs all waiting pieces of work together when the first result is read."""

    _stacks = _unstacked = 0

    @cached_property
    def _idle(self) -> list[greenlet]:
        return []

    def finish(self, needed: Deferred) -> None:
        if not isinstance(needed.task, Work):
            super().finish(needed)
            return
        self._stacks += 1
        nbytes = self._learner.facts.init["theta"].nbytes
        parts = [*islice(self._in_order(needed), min(MOST, 1 + STACKED_BYTES // nbytes))]
        for each, finished in zip(parts, self._run([each.task for each in parts]), strict=True):
            each.finished = finished
        self._forget_finished()

    def _run(self, works: Sequence[Request]) -> list[Finished]:
        started = perf_counter()
        try:
            results = run_together(self._learner, works, self._idle)
        except Exception:  # user code may raise anything; the one that fails is found alone
            self._unstacked += len(works)
            return [attempt(self._learner, work, is_inline=True) for work in works]
        seconds = (perf_counter() - started) / len(works)
        return [Finished(result, None, seconds) for result in results]

    def counts(self) -> dict[str, int]:
        return super().counts() | {"stacks": self._stacks, "unstacked": self._unstacked}


class _Wanted(NamedTuple):
    """What a paused piece of work needs: slopes along the probes, or without any the gradient."""

    rows: Rows
    training: bool
    theta: Vector
    probes: NDArray[np.float64] | None


def run_together(
    learner: Learner, works: Sequence[Request], idle: list[greenlet] | None = None
) -> list[Result]:
    """Return the result of each piece of work. Raises what the user's code raises.

    idle: greenlets that are kept between calls, as each new one maps memory for its frames.
    """
    task, pausing = learner.task, copy(learner)
    pausing.task = view_of(task, objective=partial(_Pausing, task))
    running = [idle.pop() if idle else greenlet(_serve) for _ in works]
    with learner.threads():
        reached = [each.switch(pausing, work) for each, work in zip(running, works, strict=True)]
        # The others wait, so that the small last batches of epochs gather too.
        while places := max(_alike(reached), key=len, default=None):
            answers = _compute(task, [reached[place] for place in places])
            for place, answer in zip(places, answers, strict=True):
                reached[place] = running[place].switch(answer)
    if idle is not None:
        idle += running
    return reached


def _serve(learner: Learner, work: Request) -> None:
    parent = getcurrent().parent
    while True:
        learner, work = parent.switch(learner.respond(work))


def _alike(reached: Sequence[Result | _Wanted | Descent]) -> list[list[int]]:
    """Return the places of the paused pieces of work, in groups that can be stacked."""
    groups = defaultdict[Any, list[int]](list)
    for place, each in enumerate(reached):
        if isinstance(each, _Wanted):
            probes = None if each.probes is None else len(each.probes)
            groups[len(each.rows), each.training, probes].append(place)
        elif isinstance(each, Descent):
            groups[Descent].append(place)
    return [*groups.values()]


def _compute(task: OpenTask, wanted: Sequence[Any]) -> Iterable[tuple[Vector, Vector]]:
    if isinstance(wanted[0], Descent):
        assert task.descents is not None
        return task.descents(wanted)
    rows, training, thetas, probes = zip(*wanted, strict=True)
    stack, theta = task.stack(np.array(rows), training=training[0]), np.array(thetas)
    found = stack.gradient(theta) if probes[0] is None else stack.jvp(theta, np.array(probes))
    return zip(*found, strict=True)


class _Pausing:
    """An objective that leaves its gradients and slopes to `run_together`."""

    def __init__(self, task: OpenTask, rows: Rows, *, training: bool = False) -> None:
        self._task, self._rows, self._training = task, rows, training

    @property
    def module_parameters(self) -> Any:
        """Those of a torch task, so that a method takes the same local step as alone."""
        return getattr(self._task, "parameters", None)

    @property
    def descends(self) -> bool:
        """Whether `descend` works."""
        return self._training and self._task.descents is not None

    def descend(
        self,
        batches: Sequence["_Pausing"],
        x: Vector,
        lr: float,
        correct: Callable[[Vector, Vector], Vector] | None,
    ) -> tuple[Vector, Vector]:
        """Return x after a step on each batch, and all losses."""
        descent = Descent([batch._rows for batch in batches], x, lr, correct)
        answer: tuple[Vector, Vector] = getcurrent().parent.switch(descent)
        return answer

    @cached_property
    def _alone(self) -> Objective:
        return self._task.objective(self._rows, training=self._training)

    def losses(self, theta: Vector) -> Vector:
        return self._alone.losses(theta)

    def jvp(self, theta: Vector, probes: NDArray[np.float64]) -> tuple[Vector, Vector]:
        return self._pause(theta, probes)

    def gradient(self, theta: Vector, *, recompute: bool = False) -> tuple[Vector, Vector]:
        return self._alone.gradient(theta, recompute=True) if recompute else self._pause(theta)

    def hits(self, theta: Vector) -> NDArray[np.bool_]:
        return self._alone.hits(theta)

    def _pause(
        self, theta: Vector, probes: NDArray[np.float64] | None = None
    ) -> tuple[Vector, Vector]:
        wanted = _Wanted(self._rows, self._training, theta, probes)
        answer: tuple[Vector, Vector] = getcurrent().parent.switch(wanted)
        return answer


def why_alone(condition: Condition, learner: Learner, allow_rounding: bool = False) -> str | None:
    """Say why the work of this condition can't be stacked; None if it can.

    A whole cohort must get nearly the same values, together and alone; in the exact tier without
    `allow_rounding`, the same bits.
    """
    if isinstance(condition.method, Algorithm) or plans_work(condition):
        return "the work of each client has a plan of its own"
    if not learner.task.stacks:
        return (
            "this needs the toy, or a `flame.Task` without dropout, augmented inputs, batch norm"
            " and fast `kernels`"
        )
    # Zeros, as the first weights of the toy are, would hide every difference in rounding.
    first = vector(learner.facts.init["theta"])
    noise = np.random.default_rng(0).normal(0, 0.01, first.shape).astype(first.dtype)
    given = {**learner.facts.init, "theta": tensor(first + noise)}
    nodes = condition.nodes[: min(condition.concurrency, MOST)]
    works = [Work(node, 0, 0, number, given) for number, node in enumerate(nodes)]
    try:
        together = run_together(learner, works)
    except Exception as error:  # user code may raise anything
        return f"this model fails in a stack: {type(error).__name__}: {error}"
    if together == (alone := [*map(learner.run, works)]):
        return None
    if sum(map(_is_close, together, alone, strict=True)) < (1 - TIPPED) * len(works):
        return "this work gets other results in a stack, by more than rounding"
    if condition.tier == "exact" and not allow_rounding:
        return "this model gets other bits in a stack, by rounding; `--allow-rounding` accepts that"
    return None


def _is_close(together: Result, alone: Result) -> bool:
    assert isinstance(together, Worked)
    assert isinstance(alone, Worked)
    for found, right in ((together.sent, alone.sent), (together.kept, alone.kept)):
        for name in right:
            one, two = (
                vector(from_bfloat16(each[name], "float32")).astype(np.float64)
                for each in (found, right)
            )
            most = ROUNDING * np.linalg.norm(two)
            if one.shape != two.shape or not np.linalg.norm(one - two) <= most:
                return False
    return True
