"""What a worker's process says in its heartbeats, and what it does after a restart."""

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

import flame
from flame.core.events import ComputeDone, Received, Remembered
from flame.core.messages import SERVER, Assign, Heartbeat, Payload, Update
from flame.real.transport.connection_gauge import Arriving, Gauge
from flame.real.transport.session import Answers
from flame.real.worker_side import WorkerSide
from flame.roles.client import clients
from flame.runtime.compute.learner_setup import open_learner
from tests.determinism.fake_process import inbound


def test_an_assignment_is_reported_until_its_update_has_left_the_process() -> None:
    beats: list[Heartbeat] = []
    link = SimpleNamespace(gauge=Gauge())
    driver: Any = SimpleNamespace(
        is_behind=True,
        compute=SimpleNamespace(computing=lambda: 0),
        transport=SimpleNamespace(beat=beats.append, arriving=lambda _: Arriving(), link=link),
        now=0,
    )
    side = WorkerSide("w0", "w0.0", [], lambda report: None)
    side.outgoing(driver, "t0", SERVER, Update(7, 0, 0, 0, 0, Payload("update"), 8, 0.0, 0.0))
    side.beat(driver)
    driver.is_behind = False
    side.beat(driver)
    assert [beat.busy for beat in beats] == [[7], []]


@pytest.mark.parametrize(("heard", "replaced"), [("1", False), ("2", False), ("3", True)])
def test_even_the_first_heartbeat_may_be_of_a_new_server(heard: str, replaced: bool) -> None:
    driver, side = Mock(), WorkerSide("w1", "w1.1", [], print, 10**12, server=2)
    side.received(driver, inbound("beat", SERVER, "", heard, []))
    assert driver.end.called == replaced


@pytest.mark.parametrize("late", [1, 2, 3, 4])
@pytest.mark.parametrize("oldest", [1, 2, 4])
def test_a_late_copy_does_not_cost_a_restarted_client_its_memory(late: int, oldest: int) -> None:
    condition = flame.Condition(method="scaffold", stop={"cycles": 9})
    learner = open_learner(condition)

    def answer(client, answers, job):
        full = Payload("full", dict(learner.facts.init))
        assign, _ = answers.receive("t0", Assign(job, job, 0, 0, 0, 0, 1, 0, full, job - 1))
        if assign is None:
            return None
        worked = learner.run(client.step(0, Received(SERVER, assign))[-1].request)
        answers.sent("t0", client.step(1, ComputeDone(job, worked))[-1].msg)
        return worked

    first, again = (clients(condition, learner.facts)["t0"] for _ in range(2))
    done = {job: answer(first, Answers(), job) for job in range(1, 6)}
    for job in range(oldest, 5):
        again.step(0, Remembered(job, done[job].kept))
    answers = Answers({"t0": oldest})
    answer(again, answers, late)
    assert answer(again, answers, 5) == done[5]
