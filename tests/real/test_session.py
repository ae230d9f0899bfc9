"""The session layer: every assignment is computed once and answered, whatever the network does.

Messages may be lost, repeated or overtaken, and workers may restart. Unit tests cover single cases.
Random walks disturb the messages between both ends; after the connection is good again, everything
must be answered.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import cache, partial
from random import Random

import pytest

from flame.core.messages import (
    SERVER,
    Assign,
    Cancel,
    End,
    Message,
    Payload,
    Query,
    Update,
    Weights,
)
from flame.core.tensor import Tensor
from flame.real.transport.session import DOUBLINGS, Answers, Dispatches

RESEND = 5


def theta(version: int) -> Tensor:
    return Tensor("int64", (1,), version.to_bytes(8, "little"))


def assign(
    id: int, version: int = 0, kind: str = "full", sent: int = 0, base: int | None = None
) -> Assign:
    payload = Payload(kind, {"theta": theta(version)} if kind == "full" else {}, base)
    return Assign(id, version, 0, 0, 0, 0, 0, sent, payload)


def update(id: int) -> Update:
    return Update(id, 0, 0, 0, 0, Payload("update"), 8, 0.0, 0.0)


def weights(version: int) -> Weights:
    return Weights(version, Payload("full", {"theta": theta(version)}))


def full(version: int) -> Payload:
    return weights(version).payload


def dispatches() -> Dispatches:
    """The server's side, with client `t` of the worker incarnation `a`."""
    end = Dispatches(RESEND, full)
    end.present("t", "a", 0)
    return end


def lost(end: Dispatches, now: int) -> list[tuple[str, Message]]:
    """Return what is sent again if every query comes back at once."""
    return [
        (node, msg) for node, query in end.overdue(now) for msg in end.on_query(node, query, now)
    ]


# ---- the server's end


def test_only_queries_follow_a_slow_assignment_and_ever_more_rarely() -> None:
    end = dispatches()
    end.send("t", assign(1), 0)
    sent = {step: found for step in range(32) if (found := end.overdue(step * RESEND))}
    assert sent == {step: [("t", Query(1, 0))] for step in (1, 3, 7, 15, 23, 31)}
    assert end.close("t", 1, 0)
    assert end.on_query("t", Query(1, 0), 0) == []


def test_queries_from_before_a_repetition_cause_no_other() -> None:
    end = dispatches()
    end.send("t", assign(1), 0)
    assert lost(end, RESEND)
    assert end.overdue(2 * RESEND) == [("t", Query(1, 1))]
    assert end.on_query("t", Query(1, 0), 0) == end.on_query("other", Query(1, 1), 0) == []


def test_unconfirmed_assignments_are_sent_again() -> None:
    end = dispatches()
    end.send("t", assign(1), 0)
    assert lost(end, RESEND - 1) == []
    assert lost(end, RESEND) == [("t", assign(1, sent=RESEND))]
    assert lost(end, RESEND + 1) == []
    assert lost(end, 2 * RESEND) == [("t", assign(1, sent=2 * RESEND))]


def test_a_worker_is_late_from_when_its_first_assignment_was_due_or_its_last_answer() -> None:
    end = dispatches()
    late = partial(end.on_heartbeat, ["t", "u"], [1, 2])
    assert late(9) == 0
    end.send("t", replace(assign(1), due=30), 0)
    end.send("u", replace(assign(2), due=20), 0)
    assert [late(now) > 0 for now in (10, 20, 21)] == [False, False, True]
    assert late(50) == 30
    end.close("u", 2, 40)
    assert late(50) == 10
    end.present("t", "b", 45)
    assert late(50) <= 0, "a worker that is back begins anew"
    end.close("t", 1, 50)
    assert late(90) == 0


def test_a_resent_assignment_must_be_confirmed_again() -> None:
    end = dispatches()
    end.send("t", assign(1), 0)
    end.on_heartbeat(["t"], [1], 0)
    assert end.present("t", "b", 1) == [assign(1, sent=1)]
    assert lost(end, 1 + RESEND) == [("t", assign(1, sent=1 + RESEND))]


def test_an_update_has_time_to_arrive_after_the_last_heartbeat_that_confirmed_its_assignment() -> (
    None
):
    end = dispatches()
    end.send("t", assign(1), 0)
    end.on_heartbeat(["t"], [1], 3)
    end.on_heartbeat(["t"], [], 4)
    assert lost(end, RESEND) == []
    assert lost(end, 3 + RESEND) == [("t", assign(1, sent=3 + RESEND))]


def test_nothing_is_overdue_while_messages_wait_in_the_process() -> None:
    end = dispatches()
    end.send("t", assign(1), 0)
    end.postpone(RESEND)
    assert lost(end, RESEND) == []
    assert lost(end, 2 * RESEND) == [("t", assign(1, sent=2 * RESEND))]


def test_only_the_first_answer_counts() -> None:
    end = dispatches()
    end.send("t", assign(1), 0)
    assert [end.close("t", 1, 0), end.close("t", 1, 0)] == [True, False]
    assert lost(end, 100) == []
    end.send("t", assign(2), 0)
    assert [end.close("t", 1, 0), end.close("other", 2, 0), end.close("t", 2, 0)] == [
        False,
        False,
        True,
    ]


def test_a_returning_client_gets_its_open_assignment() -> None:
    end = dispatches()
    end.send("t", assign(1), 0)
    assert end.present("t", "a", 1) == [assign(1, sent=1)]
    assert end.present("u", "a", 1) == []


def test_a_restored_connection_gets_all_open_assignments() -> None:
    end = dispatches()
    end.send("t", assign(1), 0)
    end.send("u", assign(2), 0)
    end.close("t", 1, 0)
    assert end.on_reconnect(1) == [("u", assign(2, sent=1))]


def test_a_new_incarnation_gets_the_weights_that_its_assignment_needs() -> None:
    end = dispatches()
    end.send("t", assign(1), 0)
    end.close("t", 1, 0)
    assert end.present("t", "b", 1) == []
    assert end.send("t", assign(2, kind="none"), 1) == [weights(0), assign(2, kind="none")]
    end.close("t", 2, 0)
    assert end.send("t", assign(3, kind="none"), 1) == [assign(3, kind="none")]


def test_a_resent_assignment_comes_with_its_weights() -> None:
    end = dispatches()
    end.send("t", assign(1), 0)
    end.close("t", 1, 0)
    end.send("t", assign(2, kind="none"), 0)
    assert end.present("t", "b", 1) == [weights(0), assign(2, kind="none", sent=1)]
    assert end.on_reconnect(2) == [("t", weights(0)), ("t", assign(2, kind="none", sent=2))]
    assert lost(end, 2 + RESEND) == [
        ("t", weights(0)),
        ("t", assign(2, kind="none", sent=2 + RESEND)),
    ]
    end.close("t", 2, 0)
    assert end.send("t", assign(3, kind="none"), 20) == [assign(3, kind="none")]


def test_weights_are_kept_while_an_assignment_needs_them() -> None:
    end = dispatches()
    end.send("t", assign(1, version=0), 0)
    end.close("t", 1, 0)
    end.send("t", assign(2, version=0, kind="none"), 0)
    for version in range(1, 4):
        end.send("u", assign(2 + version, version), 0)
        end.close("u", 2 + version, 0)
    assert end.present("t", "b", 1) == [weights(0), assign(2, kind="none", sent=1)]


def test_a_difference_is_preceded_by_weights_if_the_client_lacks_its_base() -> None:
    end = dispatches()
    end.send("t", assign(1), 0)
    end.close("t", 1, 0)
    assert end.send("t", assign(2, 3, "replay", base=0), 0) == [assign(2, 3, "replay", base=0)]
    assert end.present("t", "b", 1) == [weights(3), assign(2, 3, "replay", sent=1, base=0)]
    end.close("t", 2, 0)
    end.present("t", "c", 2)
    assert end.send("t", assign(3, 4, "replay", sent=2, base=3), 2) == [
        weights(4),
        assign(3, 4, "replay", sent=2, base=3),
    ]


@pytest.mark.parametrize(("held", "taken"), [(2, True), (4, True), (3, False), (None, False)])
def test_a_difference_is_used_only_with_its_base(held: int | None, taken: bool) -> None:
    answers = Answers()
    if held is not None:
        answers.receive("t", weights(held))
    new = assign(1, 4, "replay", base=2)
    assert answers.receive("t", new) == ((new if taken else None), None)


def test_an_abandoned_client_has_no_open_assignment() -> None:
    end = dispatches()
    end.send("t", assign(1), 0)
    end.void("t")
    end.void("t")
    assert lost(end, 100) == []
    assert not end.close("t", 1, 0)


# ---- the clients' end


def test_a_repeated_assignment_gets_the_same_update_without_a_new_computation() -> None:
    end = Answers()
    assert end.receive("t", assign(1)) == (assign(1), None)
    assert end.busy() == [1]
    assert end.receive("t", assign(1)) == (None, None)
    end.sent("t", update(1))
    assert end.busy() == []
    assert end.receive("t", assign(1)) == (None, update(1))


def test_an_old_assignment_is_ignored() -> None:
    end = Answers()
    for number in (1, 2):
        end.receive("t", assign(number))
        end.sent("t", update(number))
    assert end.receive("t", assign(1)) == (None, None)


def test_an_assignment_without_its_weights_waits_until_it_is_resent() -> None:
    end = Answers()
    bare = assign(1, version=3, kind="none")
    assert end.receive("t", bare) == (None, None)
    assert end.receive("t", weights(2)) == (weights(2), None)
    assert end.receive("t", bare) == (None, None)
    assert end.receive("t", weights(3)) == (weights(3), None)
    assert end.receive("t", bare) == (bare, None)


def test_unneeded_weights_are_ignored() -> None:
    end = Answers()
    end.receive("t", assign(1, version=1))
    assert end.receive("t", weights(2)) == (None, None)
    end.sent("t", update(1))
    assert end.receive("t", weights(1)) == (None, None)
    assert end.receive("t", weights(2)) == (weights(2), None)


def test_a_new_incarnation_runs_an_old_assignment_before_the_open_one() -> None:
    """A late copy of an answered assignment may arrive.

    The client can't handle it together with the open one.
    """
    end = Answers()
    end.receive("t", assign(5))
    assert end.receive("t", assign(9)) == (None, None)
    assert end.busy() == [5]
    end.sent("t", update(5))
    assert end.receive("t", assign(9)) == (assign(9), None)


def test_clients_of_one_worker_are_independent() -> None:
    end = Answers()
    for node, number in (("t", 1), ("u", 2)):
        assert end.receive(node, assign(number)) == (assign(number), None)
    end.sent("u", update(2))
    assert end.busy() == [1]


def test_other_messages_are_passed_on() -> None:
    assert Answers().receive("t", End("done")) == (End("done"), None)


# ---- both ends and what lies between


@dataclass
class Life:
    """One incarnation of the worker: what its clients compute and have, and which ids they did."""

    name: str
    answers: Answers = field(default_factory=Answers)
    running: dict[str, int] = field(default_factory=dict)
    held: dict[str, int] = field(default_factory=dict)
    ran: set[tuple[str, int]] = field(default_factory=set)

    def take(self, node: str, msg: Message) -> None:
        """Do what a client does. Raises where it couldn't handle the message."""
        assert node not in self.running, f"`{node}` runs {self.running[node]} and got {msg}"
        if isinstance(msg, Weights):
            self.held[node] = msg.version
        elif isinstance(msg, Assign):
            if msg.payload.kind != "full" and self.held.get(node) != msg.version:
                assert self.held.get(node, -1) == msg.payload.base, (
                    f"`{node}` holds {self.held.get(node)} and got {msg}"
                )
            self.held[node] = msg.version
            assert (node, msg.id) not in self.ran, f"`{node}` runs {msg.id} twice"
            self.ran.add((node, msg.id))
            self.running[node] = msg.id


NODES = ("t", "u")


class Walk:
    """A worker with two clients, a server, and the messages between them."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.now = self.serial = self.version = 0
        self.dispatches = Dispatches(RESEND, full)
        self.life = Life("life 0")
        self.bag: list[tuple[str, str, Message]] = []
        self.ledger: dict[str, int] = {}
        self.open: dict[str, int] = {}
        self.answered: list[int] = []
        self.hits: Counter[str] = Counter()
        self.announce()

    def step(self) -> None:
        """Let one random thing happen."""
        moves: list[tuple[Callable[[], None], int]] = [
            (self.carry, 12),
            (self.dispatch, 4),
            (self.finish, 3),
            (self.tick, 2),
            (self.beat, 2),
            (self.commit, 1),
            (self.reconnect, 1),
            (self.announce, 1),
            (self.die, 1),
        ]
        (move,) = self.rng.choices([move for move, _ in moves], [weight for _, weight in moves])
        move()
        assert sorted(self.life.answers.busy()) == sorted(self.life.running.values())

    def put(self, to: str, node: str, messages: list[Message]) -> None:
        self.hits.update(f"{to} {msg.kind}" for msg in messages)
        self.bag += [(to, node, msg) for msg in messages]

    # the server

    def dispatch(self) -> None:
        node = self.rng.choice(NODES)
        if node not in self.open:
            self.serial += 1
            held = self.ledger.get(node)
            kind = (
                "none"
                if held == self.version
                else "full"
                if held is None or self.rng.random() < 0.5
                else "replay"
            )
            self.open[node], self.ledger[node] = self.serial, self.version
            self.hits[f"dispatch {kind}"] += 1
            new = assign(self.serial, self.version, kind, base=held if kind == "replay" else None)
            self.put("worker", node, self.dispatches.send(node, new, self.now))

    def commit(self) -> None:
        self.version += 1

    def tick(self) -> None:
        self.now += self.rng.randint(1, 2 * RESEND)
        for node, msg in self.dispatches.overdue(self.now):
            self.put("worker", node, [msg])

    def reconnect(self) -> None:
        for node, msg in self.dispatches.on_reconnect(self.now):
            self.put("worker", node, [msg])

    # the worker

    def announce(self) -> None:
        for node in NODES:
            self.put("worker", node, self.dispatches.present(node, self.life.name, self.now))

    def die(self) -> None:
        self.hits["die"] += 1
        self.life = Life(f"life {self.hits['die']}")
        if self.rng.random() < 0.7:
            self.announce()

    def finish(self) -> None:
        for node, number in list(self.life.running.items()):
            del self.life.running[node]
            self.life.answers.sent(node, update(number))
            self.put(SERVER, node, [update(number)])

    def beat(self) -> None:
        self.dispatches.on_heartbeat(list(NODES), self.life.answers.busy(), self.now)

    # the link

    def carry(self) -> None:
        """Deliver, copy or lose one message, not always the next one."""
        if self.bag:
            place = self.rng.choice([0, self.rng.randrange(len(self.bag))])
            fate = self.rng.choice(["deliver", "deliver", "deliver", "copy", "lose"])
            parcel = self.bag[place] if fate == "copy" else self.bag.pop(place)
            if fate != "lose":
                self.deliver(*parcel)

    def deliver(self, to: str, node: str, msg: Message) -> None:
        if to == SERVER:
            if isinstance(msg, Query):
                self.put("worker", node, self.dispatches.on_query(node, msg, self.now))
            elif self.dispatches.close(node, getattr(msg, "id", 0), 0):
                assert self.open.pop(node) == getattr(msg, "id", 0)
                self.answered.append(getattr(msg, "id", 0))
            return
        deliver, repeat = self.life.answers.receive(node, msg)
        if repeat is not None:
            self.put(SERVER, node, [repeat])
        if deliver is not None:
            self.life.take(node, deliver)

    # the end

    def settle(self) -> int:
        """Deliver all messages from now on.

        Returns the number of pauses until everything is answered.
        """
        for pauses in range(6):
            for _ in range(3):
                while self.bag:
                    self.deliver(*self.bag.pop(0))
                self.finish()
            if not self.open:
                return pauses
            self.beat()
            self.now += RESEND << DOUBLINGS
            for node, msg in self.dispatches.overdue(self.now):
                self.put("worker", node, [msg])
        raise AssertionError(f"not answered: {self.open}")


@cache
def finished_walk(seed: int) -> Walk:
    walk = Walk(seed)
    for _ in range(300):
        walk.step()
    return walk


@pytest.mark.slow
@pytest.mark.parametrize("start", range(0, 200, 50))
def test_every_assignment_is_computed_once_and_answered(start: int) -> None:
    for seed in range(start, start + 50):
        walk = finished_walk(seed)
        assert walk.settle() <= 2
        assert sorted(walk.answered) == list(range(1, walk.serial + 1))


def test_the_walks_cover_all_cases() -> None:
    hits = sum((finished_walk(seed).hits for seed in range(20)), Counter())
    assert hits["worker weights"] > 20
    assert hits["worker assign"] > sum(finished_walk(seed).serial for seed in range(20))
    assert hits[f"{SERVER} update"] > sum(len(finished_walk(seed).answered) for seed in range(20))
    assert hits["die"] > 20
    assert min(hits[f"dispatch {kind}"] for kind in ("none", "full", "replay")) > 20


def test_a_lost_cancel_goes_before_the_repetition_of_the_next_assignment():
    server, worker = dispatches(), Answers()
    worker.receive("t", server.send("t", assign(1), 0)[0])
    server.cancel("t", 1)
    assert worker.receive("t", server.send("t", assign(2, 1), 0)[0]) == (None, None)
    again = [msg for _, msg in server.on_reconnect(0)]
    assert [worker.receive("t", msg)[0] for msg in again] == [Cancel(1), assign(2, 1)]
    assert worker.busy() == [2]
    assert (server.close("t", 1, 0), server.was_cancelled("t", 1)) == (False, True)


def test_an_assignment_that_its_cancel_has_overtaken_is_never_begun():
    worker = Answers()
    worker.receive("t", Cancel(1))
    assert (worker.receive("t", assign(1)), worker.busy()) == ((None, None), [])
