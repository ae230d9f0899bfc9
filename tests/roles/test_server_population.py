"""Clients that join, leave or get lost.

Planned changes are rows of the inbox, unplanned ones are intrusions.
"""

from flame.core.effects import CancelTimer
from flame.core.events import PeerDown
from flame.roles.inbox import FAULT, JOIN
from flame.telemetry.records import AggRound, Fault, Intrusion, Peer, RunEnd
from tests.stage import Stage, condition


class TestPlanned:
    """t2 joins at 1.5 s, and t0 leaves at 2.5 s."""

    def stage(self) -> Stage:
        return Stage(condition(population={"joins": {"t2": 1.5}, "leaves": {"t0": 2.5}}))

    def test_a_join_is_released_in_order_and_gets_work_at_its_stamp(self) -> None:
        stage = self.stage()
        stage.start()
        assert stage.timer(1.5, JOIN, "t2").effects == []  # t0's update of 1 s is still out
        step = stage.answer(1, at=1.6)
        assert [key[1:3] for key in stage.machine.released] == [(5, "t0"), (JOIN, "t2")]
        assert step.assigns["t2"].stamp == 1_500_000_000
        assert step.records(Peer) == [Peer("t2", up=True, why="planned", planned=True)]

    def test_a_leaving_client_loses_its_open_assignment(self) -> None:
        stage = self.stage()
        stage.start()
        stage.answer(1)
        stage.timer(1.5, JOIN, "t2")
        stage.answer(2)  # closes; t0 and t1 get new work at 2 s
        step = stage.timer(2.5, FAULT, "t0")
        assert step.records(Peer) == [Peer("t0", up=False, why="planned", planned=True)]
        assert step.records(Intrusion) == []
        assert stage.machine.membership.voids == 1
        late = stage.answer(4)
        assert [fault.what for fault in late.records(Fault)] == ["dropped"]
        assert stage.machine.accepts == 2


class TestLost:
    """A lost client is an intrusion: its assignment is void, and the run continues."""

    def test_an_unreleased_update_of_a_lost_client_is_void(self) -> None:
        stage = Stage(condition(clients=4))
        stage.start()
        stage.answer(2)  # waits for t0's
        stage.step(PeerDown("t1", "gone"))
        stage.answer(1)
        assert stage.machine.accepts == 1

    def test_a_lost_idle_client_is_not_selected_again(self) -> None:
        stage = Stage(condition(buffer_size=1, concurrency=1))
        stage.start()
        stage.step(PeerDown("t1", "gone"))
        assert set(stage.answer(1).assigns) == {"t0"}
        assert "t1" not in stage.machine.roster.free

    def test_a_second_loss_is_ignored(self) -> None:
        stage = Stage(condition(clients=4))
        stage.start()
        stage.step(PeerDown("t0", "gone"))
        again = stage.step(PeerDown("t0", "gone"))
        assert again.records(Intrusion)[0].voided == []
        assert stage.machine.membership.voids == 1

    def test_a_client_lost_before_its_planned_join_never_joins(self) -> None:
        """Otherwise it would get work, and the run would wait for it for ever."""
        stage = Stage(condition(population={"joins": {"t2": 1.5}}))
        stage.start()
        step = stage.step(PeerDown("t2", "gone"))
        assert step.of(CancelTimer) == [CancelTimer((1_500_000_000, JOIN, "t2", 0))]
        fired = stage.timer(1.5, JOIN, "t2")  # the driver cancels it; even if it fired:
        assert [fault.what for fault in fired.records(Fault)] == ["dropped"]
        assert "t2" not in stage.answer(1).assigns | stage.answer(2).assigns
        assert "t2" not in stage.machine.roster.members

    def test_losing_too_many_clients_ends_the_run(self) -> None:
        stage = Stage(condition())
        stage.start()
        stage.step(PeerDown("t0", "gone"))
        assert stage.step(PeerDown("t1", "gone")).stop is None  # t2's update is still to come
        step = stage.answer(3)
        assert step.stop is not None
        assert step.stop.verdict == "STARVED"
        assert "t0: has left the run" in step.stop.reason
        (end,) = step.records(RunEnd)
        assert (end.verdict, end.accepts, end.voids) == ("STARVED", 1, 2)


def test_a_synchronous_cohort_replaces_a_lost_member() -> None:
    stage = Stage(
        condition(
            loop="sync", clients=4, buffer_size=2, concurrency=2, population={"leaves": {"t0": 0.5}}
        )
    )
    assert set(stage.start().assigns) == {"t0", "t1"}
    assert set(stage.timer(0.5, FAULT, "t0").assigns) == {"t2"}
    assert stage.machine.cycle.quota == 0
    stage.answer(2)
    assert len(stage.answer(3).records(AggRound)) == 1


def test_a_lost_straggler_of_an_earlier_cycle_is_not_replaced() -> None:
    stage = Stage(
        condition(
            loop="sync", clients=4, buffer_size=1, concurrency=2, population={"leaves": {"t1": 1.5}}
        )
    )
    stage.start()
    assert set(stage.answer(1).assigns) == {"t0"}  # t1 is still out
    assert stage.timer(1.5, FAULT, "t1").assigns == {}
    assert stage.machine.cycle.quota == 0
