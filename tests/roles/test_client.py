"""The client: one assignment at a time, and one update for each, at its due."""

from dataclasses import replace
from typing import Any

import pytest

from flame.core.computations import Evaluated, Work, Worked
from flame.core.device_profile import Profile
from flame.core.effects import Compute, Emit, Send, Stop
from flame.core.events import ComputeDone, ComputeFailed, Received, Remembered, Started
from flame.core.messages import SERVER, Assign, End, Payload, Update, Weights
from flame.core.rng import derive
from flame.core.state_machine import IllegalEvent
from flame.core.tensor import Tensor
from flame.core.time import SECOND
from flame.roles.client import ClientRole
from flame.telemetry.records import TaskRecv, TaskSend, TrainerRound
from flame.vectors import Layout
from tests.stage import condition, numbers

THETA, U = numbers(1.0, 2.0), numbers(0.5, 0.5)
LAYOUT = Layout.whole(THETA)
ASSIGN = Assign(
    7, 3, 1, 2, 4, 10 * SECOND, 12 * SECOND, 11 * SECOND, Payload("full", {"theta": THETA})
)
RESULT = Worked({"delta": numbers(3.0, 4.0)}, 8, 0.7, 1.5, 5.0, passes=4, probes=2)
RELATIVE = {"commit_order": "arrival", "pacing": "relative"}


def client(**changes: Any) -> ClientRole:
    return ClientRole(condition(**changes), Profile("t1", SECOND), LAYOUT)


def assigned(machine: ClientRole, assign: Assign = ASSIGN, now: int = 11 * SECOND) -> Compute:
    """Return the computation that an assignment starts."""
    (compute,) = [
        effect
        for effect in machine.step(now, Received(SERVER, assign))
        if isinstance(effect, Compute)
    ]
    return compute


def asked(machine: ClientRole, assign: Assign = ASSIGN) -> Work:
    """Return the work of that computation."""
    request = assigned(machine, assign).request
    assert isinstance(request, Work)
    return request


def test_an_assignment_is_computed_with_the_received_weights() -> None:
    compute = assigned(client(seed=5))
    assert compute.job == 7
    assert compute.request == Work(
        "t1", 3, 1, derive(5, "perturb", "t1", 3, 1, 4), {"theta": THETA}
    )


def test_the_share_of_a_split_follows_from_the_assignments_id() -> None:
    method = {"type": "forward_gradient", "perturb": {"type": "split", "shares": 3}}
    seeds = [
        asked(client(method=method), replace(ASSIGN, id=number)).seed for number in (7, 8, 9, 10)
    ]
    assert [seed % 3 for seed in seeds] == [1, 2, 0, 1]


def test_with_absolute_pacing_an_update_is_sent_at_its_due() -> None:
    """That is receipt + (due - sent_now).

    So the transfer isn't added to D, and no clocks are compared.
    """
    assert assigned(client(), now=111 * SECOND).not_before == 112 * SECOND


def test_with_relative_pacing_an_update_is_sent_d_after_the_receipt() -> None:
    assert assigned(client(**RELATIVE), now=111 * SECOND).not_before == 113 * SECOND


def test_an_update_repeats_its_assignment_and_has_the_stamp_of_its_due() -> None:
    machine = client()
    assigned(machine)
    effects = machine.step(13 * SECOND, ComputeDone(7, RESULT, overrun=True))
    update = Update(7, 3, 1, 2, 12 * SECOND, Payload("update", RESULT.sent), 8, 0.7, 1.5)
    assert [effect for effect in effects if isinstance(effect, Send)] == [Send(SERVER, update)]
    assert Emit(TaskSend(7, "t1", 12 * SECOND)) in effects


def test_the_job_is_recorded() -> None:
    machine = client()
    received = machine.step(11 * SECOND, Received(SERVER, ASSIGN))[0]
    assert received == Emit(TaskRecv(7, "t1", 3, 1, 2, 10 * SECOND, 12 * SECOND))
    finished = machine.step(13 * SECOND, ComputeDone(7, RESULT, overrun=True))
    record = TrainerRound(7, "t1", 3, 1, 2, SECOND, True, 4, 2, 4, 0.7, 1.5, 5.0, 8, steps=1)
    assert Emit(record) in finished


def test_passes_add_up_over_jobs() -> None:
    machine = client()
    for number in (7, 8):
        assigned(machine, replace(ASSIGN, id=number))
        finished = machine.step(0, ComputeDone(number, RESULT))
    records = [effect.record for effect in finished if isinstance(effect, Emit)]
    assert [record.passes_total for record in records if isinstance(record, TrainerRound)] == [8]


def test_a_lower_level_records_nothing_and_changes_nothing() -> None:
    quiet, loud = ClientRole(condition(), Profile("t1", SECOND), LAYOUT, "commits"), client()
    for event in (Received(SERVER, ASSIGN), ComputeDone(7, RESULT)):
        done = [effect for effect in loud.step(0, event) if not isinstance(effect, Emit)]
        assert quiet.step(0, event) == done


class TestWeights:
    """The weights that a client has."""

    def test_an_empty_payload_keeps_weights_and_u(self) -> None:
        machine = client()
        assigned(machine, replace(ASSIGN, payload=Payload("full", {"theta": THETA, "u": U})))
        machine.step(0, ComputeDone(7, RESULT))
        assert asked(machine, replace(ASSIGN, id=8, payload=Payload("none"))).given == {
            "theta": THETA,
            "u": U,
        }

    def test_new_weights_without_u_remove_it(self) -> None:
        machine = client()
        assigned(machine, replace(ASSIGN, payload=Payload("full", {"theta": THETA, "u": U})))
        machine.step(0, ComputeDone(7, RESULT))
        assert asked(machine, replace(ASSIGN, id=8, version=4)).given == {"theta": THETA}

    def test_an_empty_payload_without_weights_is_illegal(self) -> None:
        with pytest.raises(
            IllegalEvent,
            match=(
                r"client `t1` \(idle, version None\) got assign 7, which needs the weights of"
                r" version 3"
            ),
        ):
            assigned(client(), replace(ASSIGN, payload=Payload("none")))

    def test_an_empty_payload_with_other_weights_is_illegal(self) -> None:
        machine = client()
        assigned(machine)
        machine.step(0, ComputeDone(7, RESULT))
        with pytest.raises(
            IllegalEvent,
            match=r"\(idle, version 3\) got assign 8, which needs the weights of version 4",
        ):
            assigned(machine, replace(ASSIGN, id=8, version=4, payload=Payload("none")))

    def test_a_new_incarnation_is_given_its_weights(self) -> None:
        machine = client()
        assert (
            machine.step(0, Received(SERVER, Weights(3, Payload("full", {"theta": THETA, "u": U}))))
            == []
        )
        assert asked(machine, replace(ASSIGN, payload=Payload("none"))).given == {
            "theta": THETA,
            "u": U,
        }


class TestMemory:
    """A client continues from the memory of its last accepted answer.

    `taken` is the id of that answer.
    """

    def scaffold(self, *answers: int) -> ClientRole:
        """Return a client that has given these answers. Answer n leaves c = (n, n)."""
        machine = client(task="toy", method="scaffold")
        for number in answers:
            assigned(machine, replace(ASSIGN, id=number))
            machine.step(0, ComputeDone(number, replace(RESULT, kept=self.memory(number))))
        return machine

    def memory(self, number: int) -> dict[str, Tensor]:
        return {"c": numbers(number, number)}

    def test_there_is_none_before_the_first_accepted_answer(self) -> None:
        assert asked(self.scaffold(7, 8), replace(ASSIGN, id=9)).kept == {}

    def test_an_assignment_uses_the_memory_of_the_answer_that_it_names(self) -> None:
        machine = self.scaffold(7)
        for number in (8, 9):  # answer 8 was refused
            assert asked(machine, replace(ASSIGN, id=number, taken=7)).kept == self.memory(7)
            machine.step(0, ComputeDone(number, replace(RESULT, kept=self.memory(number))))
        assert asked(machine, replace(ASSIGN, id=10, taken=9)).kept == self.memory(9)

    def test_the_memory_of_other_answers_is_forgotten(self) -> None:
        machine = self.scaffold(7, 8)
        with pytest.raises(IllegalEvent, match="assign 9, which needs the memory of answer 7"):
            assigned(machine, replace(ASSIGN, id=9, taken=7))

    def test_a_new_incarnation_is_given_its_memory(self) -> None:
        machine = self.scaffold()
        assert machine.step(0, Remembered(7, self.memory(7))) == []
        assert asked(machine, replace(ASSIGN, id=8, taken=7)).kept == self.memory(7)

    def test_only_a_method_that_remembers_needs_one(self) -> None:
        assert asked(client(), replace(ASSIGN, taken=6)).kept == {}
        with pytest.raises(IllegalEvent, match="assign 7, which needs the memory of answer 6"):
            assigned(self.scaffold(), replace(ASSIGN, taken=6))


class TestIllegal:
    """The error names the machine, its state and the event."""

    def busy(self) -> ClientRole:
        machine = client()
        assigned(machine)
        return machine

    def test_a_second_assign_while_busy(self) -> None:
        with pytest.raises(
            IllegalEvent,
            match=r"client `t1` \(busy, job 7, version 3\) got Received.*Assign\(id=8",
        ):
            self.busy().step(0, Received(SERVER, replace(ASSIGN, id=8)))

    def test_weights_while_busy(self) -> None:
        with pytest.raises(IllegalEvent, match="busy, job 7"):
            self.busy().step(0, Received(SERVER, Weights(3, Payload("full", {"theta": THETA}))))

    def test_an_unexpected_result(self) -> None:
        with pytest.raises(IllegalEvent, match=r"idle, version None\) got ComputeDone"):
            client().step(0, ComputeDone(7, RESULT))

    def test_a_result_of_another_job(self) -> None:
        with pytest.raises(IllegalEvent, match=r"job 7, version 3\) got ComputeDone\(job=8"):
            self.busy().step(0, ComputeDone(8, RESULT))

    def test_a_result_of_another_kind(self) -> None:
        with pytest.raises(IllegalEvent, match="Evaluated"):
            self.busy().step(0, ComputeDone(7, Evaluated(1.0, 0.5, 8)))

    def test_an_event_that_is_not_for_clients(self) -> None:
        with pytest.raises(IllegalEvent, match="got Started"):
            client().step(0, Started())


class TestEnd:
    """A stopped client does nothing."""

    def test_the_end_of_the_run(self) -> None:
        machine = client()
        assert machine.step(0, Received(SERVER, End("12 cycles"))) == [
            Stop("COMPLETED", "12 cycles")
        ]
        assert machine.describe() == "client `t1` (stopped, version None)"
        assert machine.step(0, Received(SERVER, ASSIGN)) == []

    def test_a_job_that_fails_twice_names_node_job_and_error(self) -> None:
        machine = client()
        assigned(machine)
        assert machine.step(0, ComputeFailed(7, "MemoryError: full")) == [
            Stop("CRASH", "`t1`: job 7 failed twice: MemoryError: full")
        ]
        assert machine.step(0, ComputeDone(7, RESULT)) == []
