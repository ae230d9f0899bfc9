"""Shares of an evaluation, as tasks of a pool.

The server decides nothing until an evaluation is done. If one process computed all of it, the
others would soon run out of work.
"""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from time import perf_counter
from typing import Any, Protocol, runtime_checkable

from flame.core.computations import Evaluate
from flame.core.tensor import Tensor
from flame.runtime.compute.executors import Finished, attempt
from flame.runtime.compute.learner import Learner
from flame.system.tracebacks import describe_error


@runtime_checkable
class Sharing(Protocol):
    """A task whose evaluations can be shared (`flame.tasks.pytorch.evaluation.process_shares`)."""

    def compute_share(self, weights: Mapping[str, Tensor], number: int, count: int) -> Any: ...

    def using_shares(self, shares: Sequence[Any]) -> AbstractContextManager[None]: ...


@dataclass(kw_only=True)
class EvaluateShare(Evaluate):
    """Request share `number` of `count`. Only a pool knows this request."""

    number: int
    count: int


def attempt_share(learner: Learner, request: EvaluateShare) -> Finished:
    """Compute a share. It isn't tried again, as the whole evaluation then is."""
    assert isinstance(learner.task, Sharing)
    started = perf_counter()
    try:
        with learner.threads():
            learner.task.start_request(0)
            share = learner.task.compute_share(request.weights, request.number, request.count)
    except Exception as error:  # a model may raise anything
        return Finished(None, describe_error(error), perf_counter() - started)
    return Finished(share, None, perf_counter() - started, learner.moved())


def join_shares(learner: Learner, request: Evaluate, shares: Sequence[Finished]) -> Finished:
    """Return the evaluation, with the seconds that all its shares took."""
    assert isinstance(learner.task, Sharing)
    if any(share.error is not None for share in shares):
        return attempt(learner, request)
    with learner.task.using_shares([share.result for share in shares]):
        joined = attempt(learner, request)
    return replace(joined, seconds=joined.seconds + sum(share.seconds for share in shares))
