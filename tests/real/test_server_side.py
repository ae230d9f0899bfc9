"""What the server's process refuses or reports before its machine is involved."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flame.config import Condition
from flame.core.device_profile import Profile
from flame.core.effects import Send
from flame.core.events import StopAsked
from flame.core.messages import (
    SERVER,
    Assign,
    Heartbeat,
    Payload,
    Presence,
    Query,
    Update,
    Weights,
)
from flame.core.progress import Progress
from flame.core.tensor import Tensor
from flame.core.time import SECOND
from flame.fleet.work_durations import profiles
from flame.real import server_side
from flame.real.control_messages import Silent, Stalled, WorkerLost
from flame.real.server_side import REFUSALS, ServerSide
from flame.real.transport.invitations import Invitation
from flame.real.transport.mqtt import Inbound
from flame.real.transport.session import incarnation_of, life_of
from flame.roles.server import ServerRole
from flame.runtime.compute.learner_setup import open_learner
from flame.system.warning import Notice
from flame.telemetry.records import AggRound, Fault
from tests.determinism.fake_process import WholeMessages


class Noting:
    """A driver that keeps records, and steps the server if it has one."""

    def __init__(self, server: ServerRole | None = None) -> None:
        self.notes: list[Any] = []
        self.server, self.origin, self.waited, self.now = server, None, 0, 0
        self.is_behind = False
        self.side: Any = None
        self.transport = WholeMessages()

    def deliver(self, node: str, event: Any) -> None:
        """Step the machine. Its assignments go through the side, and then nowhere."""
        assert self.server is not None
        for effect in self.server.step(self.now, event):
            if isinstance(effect, Send):
                self.side.outgoing(self, node, effect.to, effect.msg)

    def note(self, record: Any, *, node: str | None = None) -> None:
        self.notes.append(record)

    def post(self, src: str, to: str, msg: Any, *, again: bool = False) -> None:
        """Nobody is listening."""

    def refuse(self, src: str, why: str) -> None:
        self.notes.append(Fault("refused", src, why))


@pytest.mark.parametrize(
    ("incarnation", "life"),
    [("w0.0", 0), ("w12.30", 30), ("1", 1), ("whoever", 0), ("w0.-1", 0), (f"w0.{'9' * 5000}", 0)],
    ids=lambda value: str(value)[:9],
)
def test_the_number_of_an_incarnation(incarnation: str, life: int) -> None:
    assert life_of(incarnation) == life


def test_an_incarnation_contains_its_number() -> None:
    assert life_of(incarnation_of("w3", 7)) == 7


@pytest.mark.parametrize("kind", ["message", "presence", "beat", "gone"])
def test_messages_from_before_a_resume_are_refused(kind: Any) -> None:
    condition = Condition.model_validate({"task": "toy", "stop": {"cycles": 3}})
    facts = open_learner(condition).facts
    server = ServerRole(condition, facts)
    mine = Presence(SERVER, "1", Profile(SERVER, 0), "init", "data", "code")
    side, driver = ServerSide(server, mine, {}, lambda report: None, lives=2), Noting()
    payload: Any = None
    late = Update(1, 0, 0, 0, 10, payload, 8, 1.0, None)
    side.received(driver, Inbound(kind, "t0", SERVER, incarnation_of("w0", 1), [late], ["t0"], 0))  # type: ignore[arg-type]
    assert [(note.what, note.node) for note in driver.notes] == [("refused", "t0")]
    assert "w0.1" in driver.notes[0].detail


DELAYS = [1.0, 2.0, 30.0]
"""Of the three clients, in seconds."""


class Clock:
    """The wall clock of a server's process, which sends a heartbeat each second.

    It collects what is reported.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **changes: Any) -> None:
        monkeypatch.setattr(server_side, "monotonic_ns", lambda: 7 + self.driver.now)
        self.condition = Condition.model_validate(
            {
                "task": "toy",
                "clients": 3,
                "buffer_size": 3,
                "concurrency": 3,
                "loop": "sync",
                "delays": {"values": DELAYS},
                "stop": {"cycles": 9},
            }
            | changes
        )
        facts = open_learner(self.condition).facts
        profile = profiles(self.condition, facts.samples)
        mine = Presence(SERVER, "1", Profile(SERVER, 0), "init", "data", "code")
        self.driver, self.reports = (
            Noting(ServerRole(self.condition, facts)),
            list[Any](),
        )
        self.side = ServerSide(
            self.driver.server, mine, {"w0": self.condition.nodes[:]}, self.reports.append
        )
        self.driver.side = self.side
        self.present = [
            Presence(node, "w0.0", profile[node], "init", "data", "code")
            for node in self.condition.nodes
        ]
        self.side.received(
            self.driver, Inbound("presence", "w0", SERVER, "w0.0", self.present, [], 0)
        )  # type: ignore[arg-type]

    def stalls_until(self, second: int) -> list[tuple[float, str]]:
        """Return the stalls that are reported up to this second."""
        self.reports.clear()
        while self.driver.now < second * SECOND:
            self.driver.now += SECOND
            self.side.beat(self.driver)  # type: ignore[arg-type]
        return [
            (report.seconds, report.waits) for report in self.reports if isinstance(report, Stalled)
        ]

    def close(self) -> None:
        """Close a cycle now."""
        record = AggRound(
            Progress(),
            3,
            3,
            [],
            self.driver.now,
            None,
            None,
            False,
            "keep",
            "constant",
            None,
            0,
            0,
            "",
            "",
            3,
            0,
        )
        self.side.fill(self.driver, record)  # type: ignore[arg-type]


def test_a_stall_is_reported_once_until_a_cycle_closes(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock(monkeypatch)
    due, grace = int(max(DELAYS)), int(clock.condition.limits.grace_s)
    assert clock.stalls_until(due + grace) == [], (
        "the slowest client takes its time, which is no stall"
    )
    [(waited, table)] = clock.stalls_until(500)
    assert waited == due + grace + 1
    assert table.startswith("  round 1 has 0 of 3 updates\n  t0: works on job 1")
    clock.close()
    assert clock.stalls_until(500 + grace) == []
    assert len(clock.stalls_until(900)) == 1


def test_a_stall_names_only_some_of_many_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock(monkeypatch, clients=40, buffer_size=40, concurrency=40)
    [(_, table)] = clock.stalls_until(100)
    assert table.count("works on") == 5
    assert table.endswith("  ... and 35 more")


class Peers(Clock):
    """A started run whose first cycle has given an assignment to each of its three clients."""

    def receive(self, kind: Any, src: str, *messages: Any, nodes: Sequence[str] = ()) -> list[str]:
        """Return the records about refused messages."""
        self.driver.notes.clear()
        inbound = Inbound(kind, src, SERVER, "w0.0", [*messages], [*nodes], 0)
        self.side.received(self.driver, inbound)  # type: ignore[arg-type]
        return [note.what for note in self.driver.notes if isinstance(note, Fault)]

    def update(self, node: str, **changes: Any) -> Update:
        """Return a valid answer to the open assignment of a client, with changes."""
        row = next(row for row in self.driver.server.roster.open.values() if row.node == node)
        theta = self.driver.server.model.weights["theta"]
        valid = Update(
            row.id,
            row.version,
            row.bin,
            row.iteration,
            row.due,
            Payload("update", {"delta": Tensor(theta.dtype, theta.shape, bytes(theta.nbytes))}),
            8,
            1.0,
            0.5,
        )
        return replace(valid, **changes)


@pytest.fixture
def peers(monkeypatch: pytest.MonkeyPatch) -> Peers:
    return Peers(monkeypatch, method={"type": "local_sgd", "lr": 0.1})


def test_a_worker_that_nobody_has_started_is_refused(peers: Peers) -> None:
    there = Presence("t0", "w0.0", peers.driver.server.roster.devices["t0"], "i", "d", "c")
    for worker, messages in (("ghost", [there]), ("w0", [there]), ("w0", []), ("ghost", [])):
        assert peers.receive("presence", worker, *messages) == ["refused"]
    peers.stalls_until(100)
    assert [report for report in peers.reports if isinstance(report, Silent)] == [
        Silent("w0", "w0.0", "no heartbeat for 16.0 s")
    ], "only the worker of this run is watched"


def test_a_worker_is_invited_until_it_is_there(peers: Peers) -> None:
    """Anybody at the broker can replace the retained invitation."""
    sent: list[str] = []
    vars(peers.driver.transport).update(
        invite=lambda worker, invitation: sent.append(f"{worker} {len(invitation) > 0}"),
        beat=lambda *_: True,
    )
    peers.side._invitations = {"w0": Invitation("run", {}, {}, "init", "data", "code")}
    peers.receive("gone", "w0")
    peers.side.beat(peers.driver)
    peers.side.beat(peers.driver)
    assert sent == ["w0 True"] * 3
    peers.receive("presence", "w0", *peers.present)
    peers.side.beat(peers.driver)
    assert sent[3:] == ["w0 False"]


@pytest.mark.parametrize("sign", ["heartbeat", "chunk"])
@pytest.mark.parametrize("pause", [20, 200])
def test_a_remote_worker_that_was_silent_is_back_with_its_next_packet(monkeypatch, sign, pause):
    peers = Peers(monkeypatch, buffer_size=2)
    transport, members = peers.driver.transport, peers.driver.server.roster.members
    vars(transport).update(invite=lambda *_: None, beat=lambda *_: True)
    peers.side._invitations = {"w0": Invitation("run", {}, {}, "init", "data", "code")}
    peers.stalls_until(pause)
    silent = [each.incarnation for each in peers.reports if isinstance(each, Silent)]
    assert silent == (["w0.0"] if pause == 20 else ["w0.0", None])
    if None in silent:
        peers.side.ordered(peers.driver, WorkerLost("w0", ["t0"], "silent"))
        assert members["t0"].gone
    said = []
    for second in range(pause + 1, pause + 400):
        if sign == "heartbeat":
            peers.receive("beat", "w0", Heartbeat("w0", "w0.0", [], 0))
        else:
            transport.last_packets = lambda: [("w0", "w0.0", peers.driver.now)]
        peers.stalls_until(second)
        said += [each for each in peers.reports if isinstance(each, Silent | Notice)]
    assert said == [Notice("`w0` is back")]
    assert not members["t0"].gone


def test_a_long_download_is_shown_and_is_no_stall(peers):
    model = Payload("full", {"theta": Tensor("float32", (450_000,), bytes(1_800_000))})
    peers.side.outgoing(peers.driver, SERVER, "t0", Weights(0, model))
    said = []
    for second in range(1, 61):
        beat = Heartbeat("w0", "w0.0", [], 0, received=25_000 * second)
        peers.receive("beat", "w0", beat)
        assert peers.stalls_until(second) == []
        said += [each.text for each in peers.reports if isinstance(each, Notice)]
    assert len(said) == 6
    assert said[1] == "`w0` downloads 0.50 of 1.80 MB at 0.20 Mbit/s"


def test_nobody_is_silent_while_packets_wait_at_the_broker(peers):
    peers.driver.transport.link.backlog = lambda: peers.driver.now
    peers.stalls_until(100)
    assert not any(isinstance(each, Silent) for each in peers.reports)


def test_a_run_ends_if_its_broker_delivers_nothing(peers):
    """With the default limits, 135 s are between 67 and 68 heartbeats."""
    peers.driver.deliver = lambda node, event: peers.reports.append(event)
    for beats, verdicts in ((67, []), (68, ["CRASH"])):
        peers.driver.transport.link.gauge.idle_beats = beats
        peers.side.beat(peers.driver)
        assert [each.verdict for each in peers.reports if isinstance(each, StopAsked)] == verdicts


MISFITS: list[dict[str, Any]] = [
    {"version": 7},
    {"bin": 5},
    {"iteration": 3},
    {"stamp": 1},
    {"samples": -1},
    {"utility": -1.0},
    {"payload": Payload("update", {})},
    {"payload": Payload("update", {"delta": Tensor("float64", (3,), bytes(24))})},
    {"payload": Payload("update", {"theta": Tensor("float32", (3,), bytes(12))})},
]


@pytest.mark.parametrize("wrong", MISFITS, ids=lambda wrong: next(iter(wrong)))
def test_an_update_that_does_not_fit_is_refused_and_the_right_one_counts(
    peers: Peers, wrong: dict[str, Any]
) -> None:
    roster = peers.driver.server.roster
    for _ in range(REFUSALS - 1):
        assert peers.receive("message", "t1", peers.update("t1", **wrong)) == ["refused"]
    assert peers.receive("message", "t0", peers.update("t1")) == ["duplicate"], "of another client"
    assert len(roster.open) == 3
    assert peers.receive("message", "t1", peers.update("t1")) == []
    assert peers.receive("message", "t0", peers.update("t0", **wrong)) == ["refused"]
    assert not roster.members["t0"].gone


def test_an_update_before_the_start_is_refused(peers: Peers) -> None:
    """A resumed run has open assignments while it waits for its workers."""
    peers.driver.origin = None
    assert [peers.receive("message", "t1", peers.update("t1")) for _ in range(5)] == [
        ["refused"]
    ] * 5
    assert len(peers.driver.server.roster.open) == 3
    assert peers.driver.server.phase == "running"


def test_a_worker_that_confirms_its_assignments_and_never_answers_is_restarted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    peers = Peers(monkeypatch, limits={"compute_s": 60})
    busy = [row.id for row in peers.driver.server.roster.open.values()]
    silent = []
    while not silent and peers.driver.now < 500 * SECOND:
        peers.receive("beat", "w0", Heartbeat("w0", "w0.0", busy, 0))
        peers.stalls_until(peers.driver.now // SECOND + 1)
        silent = [report for report in peers.reports if isinstance(report, Silent)]
    assert silent == [Silent("w0", "w0.0", "a computation has run for 60 s, longer than 60 s")]
    assert peers.driver.now < 130 * SECOND


def test_a_client_that_sends_only_nonsense_is_set_aside(peers: Peers) -> None:
    server = peers.driver.server
    for _ in range(REFUSALS):
        assert peers.receive("message", "t1", peers.update("t1", version=9)) == ["refused"]
    assert [node for node, member in server.roster.members.items() if member.gone] == ["t1"]
    assert server.phase == "running"
    assert sorted(row.node for row in server.roster.open.values()) == ["t0", "t2"]


NAMES = st.sampled_from(["t0", "t1", "w0", "w9", SERVER, ""])
NUMBERS = st.sampled_from([-1, 0, 1, 2, 3, 2**63 - 1])
REALS = st.floats(allow_nan=True)
TENSORS = st.builds(
    lambda size: Tensor("float32", (size,), bytes(4 * size)), st.integers(min_value=0, max_value=9)
)
PAYLOADS = st.builds(
    Payload,
    st.sampled_from(["update", "full", "none"]),
    st.dictionaries(st.sampled_from(["delta", "theta", "buffers"]), TENSORS, max_size=2),
)
ANYTHING: dict[str, st.SearchStrategy[Any]] = {
    "message": st.one_of(
        st.builds(Update, *[NUMBERS] * 5, PAYLOADS, NUMBERS, REALS, REALS, st.none() | REALS),
        st.builds(Assign, *[NUMBERS] * 8, PAYLOADS, NUMBERS),
        st.builds(Query, NUMBERS, NUMBERS),
        st.builds(Weights, NUMBERS, PAYLOADS),
    ),
    "presence": st.builds(
        Presence, NAMES, NAMES, st.builds(Profile, NAMES, NUMBERS), NAMES, NAMES, NAMES
    ),
    "beat": st.builds(Heartbeat, NAMES, NAMES, st.lists(NUMBERS, max_size=3), NUMBERS),
}
"""What a peer may send: each message has any value in any field."""


@pytest.mark.slow
@settings(max_examples=150)
@given(st.data())
def test_nothing_that_a_peer_sends_raises_or_changes_the_run(data: st.DataObject) -> None:
    """Unless it is a valid answer to an open assignment."""
    with pytest.MonkeyPatch.context() as patch:
        peers = Peers(patch, method={"type": "local_sgd", "lr": 0.1})
        if data.draw(st.booleans(), label="stopped"):
            peers.driver.deliver(SERVER, StopAsked("it is over", "INTERRUPTED"))
        server = peers.driver.server
        before = server.phase, server.roster.ledger, server.accepts
        for _ in range(REFUSALS - 1):
            kind = data.draw(st.sampled_from([*ANYTHING]), label="kind")
            peers.receive(kind, data.draw(NAMES, label="sender"), data.draw(ANYTHING[kind]))
        assert (server.phase, server.roster.ledger, server.accepts) == before
