"""Faults that `bench.faults.injected_faults` installs in a computation."""

from queue import SimpleQueue
from typing import Any

import numpy as np
import pytest

from bench.faults import injected_faults
from flame.config import Condition
from flame.core.computations import Work, Worked
from flame.runtime.compute.executors import Computed, ComputeThread
from flame.runtime.compute.learner_setup import open_learner
from tests.waiting import EVENT_S

pytestmark = [pytest.mark.slow, pytest.mark.release]

HARMED, PLAIN = 7, 8
"""Ids of two assignments. The first one gets the fault."""


@pytest.fixture
def reached_into(monkeypatch: pytest.MonkeyPatch) -> None:
    """Undo the patch of the class after the test."""
    monkeypatch.setattr(ComputeThread, "submit", ComputeThread.submit)


def computed(what: dict[str, Any]) -> dict[int, Computed]:
    """Compute both assignments with the fault `what`. Returns id -> result."""
    learner = open_learner(Condition.model_validate({"stop": {"cycles": 1}}))
    ended = SimpleQueue[Computed]()
    injected_faults.FAULTS[what["what"]]({"id": HARMED} | what)
    beside = ComputeThread(learner, ended.put)
    for key in (HARMED, PLAIN):
        beside.submit(("t0", key), Work("t0", 0, 0, 1, learner.facts.init), key)
    both = [ended.get(timeout=EVENT_S) for _ in range(2)]
    beside.close()
    return {each.job[1]: each for each in both}


def bits(done: Computed) -> bytes:
    result = done.finished.result
    assert isinstance(result, Worked)
    return result.sent["delta"].data


@pytest.mark.usefixtures("reached_into")
def test_a_compute_that_sleeps_takes_longer_and_gives_the_same() -> None:
    both = computed({"what": "sleep", "seconds": 0.05})
    assert both[HARMED].finished.seconds >= 0.05
    assert bits(both[HARMED]) == bits(both[PLAIN])


@pytest.mark.usefixtures("reached_into")
def test_a_result_with_another_bit_differs_from_its_task_in_nothing_else() -> None:
    both = computed({"what": "round"})
    one, two = (np.frombuffer(bits(both[key]), np.uint8) for key in (HARMED, PLAIN))
    assert np.flatnonzero(one != two).tolist() == [0]
