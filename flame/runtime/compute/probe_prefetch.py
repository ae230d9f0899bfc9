"""Draws the probes of the next jobs while this one computes. They follow from a job's seed."""

import os
import sys
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from functools import cache, partial
from itertools import islice

from flame.core.computations import Request, Work
from flame.methods.forward_gradient import ForwardGradient
from flame.methods.forward_gradient.perturb import BestOf, Guided, MeanOf, Single, Split
from flame.methods.forward_gradient.perturb.rule import Wide
from flame.methods.method import Method
from flame.system.cores_and_memory import usable_cores
from flame.vectors import Layout, from_bfloat16, vector

JOBS = 2
"""How many jobs have their probes drawn ahead."""
MANY_DRAWS = 1 << 18
"""Number of values from which drawing them takes much longer than handing that to a thread."""
MOST_BYTES = 128 << 20
"""The probes of a job that needs more are drawn only when it begins."""


class ProbesAhead:
    """The probes of a few jobs that wait."""

    def __init__(self, method: Method, layout: Layout) -> None:
        self._layout, self._draw = layout, _plain_draw(method, layout)
        # It holds each job, so that no other one gets its id.
        self._begun: dict[int, tuple[Work, Future[Wide]]] = {}

    def expect(self, requests: Iterable[Request]) -> None:
        """Begin the draws for the first jobs, of which one starts now, and drop all others."""
        # `torch.set_flush_denormal` holds for one thread, so others would compute other bits.
        if self._draw is None or not sys.float_info.min / 2:
            return
        works = islice((each for each in requests if isinstance(each, Work)), 1 + JOBS)
        before, self._begun = self._begun, {}
        with suppress(RuntimeError):  # the main thread has ended, and the threads with it
            for work in works:
                begun = before.pop(id(work), None)
                self._begun[id(work)] = begun or (work, self._begin(work))
        for _, unneeded in before.values():
            unneeded.cancel()

    def _begin(self, work: Work) -> Future[Wide]:
        assert self._draw is not None
        sent = work.given.get("u")
        towards = None if sent is None else vector(from_bfloat16(sent, self._layout.dtype))
        draw = partial(self._draw, work.seed, self._layout, towards)
        # The context has NumPy's handling of overflows.
        return _threads(os.getpid()).submit(copy_context().run, draw)

    def take(self, work: Work) -> Callable[..., Wide] | None:
        """Return what stands in for the draw of a job; None if no thread has begun it."""
        _, drawn = self._begun.pop(id(work), (work, None))
        return None if drawn is None or drawn.cancel() else lambda *arguments: drawn.result()


@cache
def _threads(process: int) -> ThreadPoolExecutor:
    """A fork has none of its parent's threads, so it gets its own."""
    return ThreadPoolExecutor(min(1 + JOBS, usable_cores()), "flame")


def _plain_draw(method: Method, layout: Layout) -> Callable[..., Wide] | None:
    """Return the method's draw if it is worth a thread. Users' code never runs in one."""
    if type(method) is not ForwardGradient or usable_cores() == 1:
        return None
    rule = method.perturb
    inner = rule.of if type(rule) is Split else rule
    if type(inner) not in (BestOf, Guided, MeanOf, Single):
        return None
    count = inner.candidates if isinstance(inner, Guided) else inner.measured_probes or 1
    return rule.draw if MANY_DRAWS <= count * layout.size <= MOST_BYTES // 8 else None
