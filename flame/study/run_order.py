"""Hands out the missing runs of a batch, and comes back to those that other jobs hold."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from time import monotonic

from flame.config.plug_in_code import CODE_LOCK
from flame.errors import ConfigError
from flame.launch.preflight.preparation import PreparedRun, prepare
from flame.launch.resumption.reuse import POLL_S, RunClaim
from flame.launch.resumption.run_request import RunRequest
from flame.study.planned_runs import PlannedRun, RunBatch
from flame.study.run_queue import describe_failure
from flame.system.warning import inform

BY_ANOTHER = "was made by another job"


@contextmanager
def _opening_briefly(request: RunRequest) -> Iterator[PreparedRun]:
    """Open a task beside the threads and processes that make runs, which need the memory."""
    with CODE_LOCK, prepare(request.condition, request.world) as prepared:
        yield prepared


class ArmTurns:
    """Yields each arm once it is claimed or has its `end`, and None while others hold all."""

    def __init__(self, batch: RunBatch, arms: Sequence[PlannedRun]) -> None:
        self._batch, self._arms = batch, [*arms]
        self._claims = {id(arm): RunClaim(batch.request_for(arm), _opening_briefly) for arm in arms}

    def __iter__(self) -> Iterator[PlannedRun | None]:
        awaited = set[str]()
        while self._arms:
            arms, self._arms = self._arms, []
            for arm in arms:
                if self._is_held(arm):
                    self._arms.append(arm)
                else:
                    yield arm
            if len(self._arms) < len(arms):
                continue
            for arm in arms:
                if (line := f"waiting for `{arm}`, which {arm.decision.reason}") not in awaited:
                    awaited.add(line)
                    inform(line)
            until = monotonic() + POLL_S
            while monotonic() < until:
                yield None

    def _is_held(self, arm: PlannedRun) -> bool:
        if not self._batch.reuses:
            return False
        announced = arm.decision
        try:
            arm.follow(decision := self._claims[id(arm)].take())
        except ConfigError as error:
            arm.end, arm.error, arm.is_unclaimed = describe_failure(error), error, True
            return False
        if decision.action == "keep":
            arm.end = BY_ANOTHER
        elif decision.action != "wait" and decision.run and decision.reason != announced.reason:
            inform(f"`{arm}` {decision.reason}")
        return decision.action == "wait"

    def release(self, arm: PlannedRun) -> None:
        """Give up the claim of an arm whose attempt has ended."""
        self._claims[id(arm)].close()

    def close(self) -> None:
        for claim in self._claims.values():
            claim.close()
