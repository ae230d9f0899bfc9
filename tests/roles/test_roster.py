"""The roster: a client has at most one assignment, and each assignment ends exactly once."""

from collections.abc import Mapping
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from flame.core.availability_trace import Trace
from flame.core.client_names import Names
from flame.core.device_profile import Profile
from flame.core.progress import Progress
from flame.roles.roster import FreeNodes, JobPhases, Roster
from tests.stage import fingerprint

NODES = Names(6)

DEVICES = {node: Profile(node, 10 * (number + 1)) for number, node in enumerate(NODES)}


def roster_of(*nodes: str, traces: Mapping[str, Trace] | None = None) -> Roster:
    roster = Roster(DEVICES, traces)
    roster.begin(NODES, [node for node in NODES if node not in nodes])
    return roster


def test_an_assignment_has_its_due_and_progress() -> None:
    roster = roster_of("t0", "t1")
    row = roster.dispatch("t1", 100, Progress(1, 2, 3, 4, 5), "full")
    assert (row.id, row.node, row.stamp, row.due, row.draw, row.payload) == (
        1,
        "t1",
        100,
        120,
        0,
        "full",
    )
    assert (row.version, row.bin, row.iteration, row.cycle) == (4, 2, 3, 5)
    assert roster.dispatch("t0", 100, Progress(), "full").id == 2


@pytest.mark.parametrize(
    ("stamp", "legs", "due"),
    [
        (50, JobPhases(0, 0), 60),
        (50, JobPhases(5, 80), 145),  # it leaves at 65, and is away when it arrives
        (50, JobPhases(45, 7), 207),  # it is done at 105, leaves at 200
        (89, JobPhases(0, 500), 599),  # it leaves in its last instant
        (90, JobPhases(0, 500), 700),
    ],
)
def test_a_client_must_be_available_when_it_sends_its_update(
    stamp: int, legs: JobPhases, due: int
) -> None:
    """It is away from 100 to 200, and works for 10."""
    roster = roster_of("t0", traces={"t0": Trace.of([(100, "UN_AVL"), (200, "AVL_TRAIN")])})
    assert (
        roster.times.due("t0", stamp, legs)
        == due
        == roster.dispatch("t0", stamp, Progress(), "full", legs).due
    )


def test_an_update_sent_before_its_client_leaves_for_good_arrives() -> None:
    roster = roster_of("t0", traces={"t0": Trace.of([(100, "UN_AVL")])})
    assert roster.times.due("t0", 80, JobPhases(5, 50)) == 145
    assert roster.times.due("t0", 95, JobPhases(0, 0)) is None


def test_held_is_the_last_version_that_was_sent() -> None:
    roster = roster_of("t0")
    seen: list[int | None] = [roster.members["t0"].held]
    for version, payload in ((0, "full"), (1, "none"), (2, "full")):
        roster.reject(roster.dispatch("t0", 0, Progress(model_version=version), payload).id)
        seen.append(roster.members["t0"].held)
    assert seen == [None, 0, 0, 2]


def test_draws_count_within_a_version_and_a_bin() -> None:
    roster = roster_of("t0", "t1")
    draws = []
    for version, bin in ((0, 0), (0, 0), (0, 1), (1, 1), (1, 1), (0, 1)):
        row = roster.dispatch("t0", 0, Progress(bin=bin, model_version=version), "full")
        draws.append(row.draw)
        roster.reject(row.id)
    assert draws == [0, 1, 0, 0, 1, 0]
    assert roster.dispatch("t1", 0, Progress(), "full").draw == 0


def test_only_what_was_taken_can_be_closed() -> None:
    roster = roster_of("t0")
    row = roster.dispatch("t0", 0, Progress(), "full")
    with pytest.raises(KeyError):
        roster.close([row.id])


def test_the_open_assignment_of_a_leaving_client_ends() -> None:
    roster = roster_of("t0")
    row = roster.dispatch("t0", 0, Progress(), "full")
    assert roster.leave("t0") is row
    assert (roster.in_flight, roster.members["t0"].row, list(roster.free)) == (0, None, [])
    assert roster.leave("t0") is None
    assert roster.leave("t9") is None


def test_the_digest_shows_whether_histories_are_equal() -> None:
    def history(*verbs: tuple[str, str]) -> bytes:
        roster = roster_of("t0", "t1")
        for verb, node in verbs:
            if verb == "dispatch":
                roster.dispatch(node, 0, Progress(), "full")
            elif verb == "leave":
                roster.leave(node)
            else:
                row = roster.members[node].row
                assert row is not None
                getattr(roster, verb)(row.id if verb != "close" else [row.id])
        return roster.ledger

    both = (("dispatch", "t0"), ("dispatch", "t1"))
    histories = [
        (),
        both,
        both[::-1],
        both[:1],
        (*both, ("take", "t0")),
        (*both, ("take", "t1")),
        (*both, ("reject", "t0")),
        (*both, ("take", "t0"), ("close", "t0")),
        (*both, ("leave", "t0")),
        (("leave", "t0"),),
    ]
    assert [history(*verbs) for verbs in histories] == [history(*verbs) for verbs in histories]
    assert len({history(*verbs) for verbs in histories}) == len(histories)
    assert len({roster_of(*NODES[:count]).ledger for count in range(3)}) == 3


class TestFreeNodes:
    """A list of free clients with access in O(1), and a fingerprint of the set."""

    @pytest.mark.slow
    @given(st.lists(st.sampled_from(NODES)), st.booleans())
    def test_it_is_a_list_where_the_last_one_takes_the_place_of_the_one_that_goes(
        self, toggled: list[str], early: bool
    ) -> None:
        """`early`: the fingerprint is used from the start, and kept up to date."""
        free, plain = FreeNodes(NODES), [*NODES]
        if early:
            assert free.fingerprint == fingerprint(*NODES)
        for node in toggled:
            if node in plain:
                free.remove(node)
                last = plain.pop()
                if last != node:
                    plain[plain.index(node)] = last
            else:
                free.add(node)
                plain.append(node)
            assert (len(free), [*free], free[:2]) == (len(plain), plain, plain[:2])
            assert [node in free for node in NODES] == [node in plain for node in NODES]
            assert [free[-1 - place] for place in range(len(plain))] == plain[::-1]
        assert free.fingerprint == fingerprint(*plain)

    def test_only_a_free_node_can_be_removed(self) -> None:
        free = FreeNodes(NODES)
        free.remove("t1")
        for absent in ("t1", "t9", "aggregator"):
            with pytest.raises(KeyError):
                free.remove(absent)
        assert len(free) == 5
        with pytest.raises(IndexError):
            free[5]


def test_an_accepted_update_changes_the_history() -> None:
    roster = roster_of("t0", "t1")
    history = roster.histories["t1"]
    assert (history.utility, history.last, history.count, history.duration) == (0.0, 0, 0, 20)
    refused, taken = (roster.dispatch(node, 0, Progress(), "full") for node in ("t0", "t1"))
    roster.reject(refused.id)
    assert (history.utility, history.count, roster.histories["t0"].count) == (0.0, 0, 0)
    roster.take(taken.id, 7, 2.5)
    assert (history.utility, history.last, history.count) == (2.5, 7, 1)
    roster.close([taken.id])
    roster.take(roster.dispatch("t1", 0, Progress(), "full").id, 9, 0.5)
    assert (history.utility, history.last, history.count) == (0.5, 9, 2)


@pytest.mark.parametrize("utility", [float("nan"), float("inf"), float("-inf")])
def test_a_utility_that_is_not_finite_counts_as_0(utility: float) -> None:
    roster = roster_of("t0")
    roster.take(roster.dispatch("t0", 0, Progress(), "full").id, 3, utility)
    assert (roster.histories["t0"].utility, roster.histories["t0"].count) == (0.0, 1)


def test_histories_are_read_only() -> None:
    roster = roster_of("t0")
    with pytest.raises(TypeError):
        roster.histories["t1"] = roster.members["t0"]  # type: ignore[index]
    roster.join("t1", 0)
    assert list(roster.histories) == ["t0", "t1"]


class Unsearched(Names):
    """Names that raise if they are iterated."""

    def __iter__(self) -> Any:
        raise AssertionError("the free nodes were walked over")


def test_no_operation_iterates_over_the_free_clients() -> None:
    """The cost of a dispatch must not grow with the number of clients."""
    roster = roster_of(*NODES[1:])
    roster.free._nodes = Unsearched(len(NODES))
    for node in (*NODES[1:], *NODES[1:]):
        roster.reject(roster.dispatch(node, 0, Progress(), "full").id)
    row = roster.dispatch("t1", 0, Progress(), "full")
    roster.take(row.id)
    roster.close([row.id])
    roster.leave("t3")
    roster.join("t0", 0)
    assert len(roster.free) == 5


class RosterMachine(RuleBasedStateMachine):
    """Random operations, compared with a simple model: a list of rows and a set of clients."""

    def __init__(self) -> None:
        super().__init__()
        self.roster = Roster(DEVICES)
        self.state: dict[int, str] = {}
        self.owner: dict[int, str] = {}
        self.there: set[str] = set()
        self.known: set[str] = set()
        self.sent: dict[str, list[tuple[int, int]]] = {}

    def rows(self, state: str) -> list[int]:
        return [number for number, its in self.state.items() if its == state]

    def working(self) -> set[str]:
        return {self.owner[number] for number in self.rows("open") + self.rows("taken")}

    def free(self) -> set[str]:
        return self.there - self.working()

    @initialize()
    def some_are_there(self) -> None:
        self.roster.begin(NODES, NODES[4:])
        self.there.update(NODES[:4])
        self.known.update(NODES[:4])

    @precondition(lambda self: self.free())
    @rule(data=st.data(), version=st.integers(0, 1), bin=st.integers(0, 1))
    def dispatch_free(self, data: st.DataObject, version: int, bin: int) -> None:
        self.dispatch(data.draw(st.sampled_from(sorted(self.free()))), version, bin)

    @precondition(lambda self: self.working())
    @rule(data=st.data())
    def leave_at_work(self, data: st.DataObject) -> None:
        self.leave(data.draw(st.sampled_from(sorted(self.working()))))

    @rule(node=st.sampled_from(NODES))
    def join(self, node: str) -> None:
        if node in self.known:
            with pytest.raises(ValueError, match="already"):
                self.roster.join(node, 0)
            return
        self.roster.join(node, 0)
        self.there.add(node)
        self.known.add(node)

    @rule(node=st.sampled_from(NODES))
    def leave(self, node: str) -> None:
        mine = [number for number in self.rows("open") if self.owner[number] == node]
        row = self.roster.leave(node)
        assert (row.id if row else None) == (mine[0] if mine and node in self.there else None)
        if row is not None:
            self.state[row.id] = "void"
        self.there.discard(node)

    @rule(node=st.sampled_from(NODES), version=st.integers(0, 1), bin=st.integers(0, 1))
    def dispatch(self, node: str, version: int, bin: int) -> None:
        at = Progress(0, bin, 0, version, 0)
        if node not in self.free():
            with pytest.raises(KeyError):
                self.roster.dispatch(node, 7, at, "full")
            return
        row = self.roster.dispatch(node, 7, at, "full")
        assert row.id not in self.state
        assert row.due == 7 + DEVICES[node].delay_ns
        history = self.sent.setdefault(node, [])
        run = next(
            (n for n, bin_ in enumerate(reversed(history)) if bin_ != (version, bin)), len(history)
        )
        assert row.draw == run
        history.append((version, bin))
        self.state[row.id], self.owner[row.id] = "open", node

    @precondition(lambda self: self.rows("open"))
    @rule(data=st.data(), verb=st.sampled_from(["take", "reject"]))
    def judge(self, data: st.DataObject, verb: str) -> None:
        number = data.draw(st.sampled_from(self.rows("open")))
        row = getattr(self.roster, verb)(number)
        assert (row.id, row.node) == (number, self.owner[number])
        self.state[number] = "taken" if verb == "take" else "rejected"

    @precondition(lambda self: self.rows("taken"))
    @rule(data=st.data())
    def close(self, data: st.DataObject) -> None:
        cohort = data.draw(st.lists(st.sampled_from(self.rows("taken")), unique=True))
        self.roster.close(cohort)
        self.state |= dict.fromkeys(cohort, "closed")

    @precondition(lambda self: self.state)
    @rule(data=st.data(), verb=st.sampled_from(["take", "reject"]))
    def judge_what_has_ended(self, data: st.DataObject, verb: str) -> None:
        number = data.draw(st.sampled_from(sorted(self.state)))
        if self.state[number] != "open":
            with pytest.raises(KeyError):
                getattr(self.roster, verb)(number)

    @invariant()
    def the_ledger_is_the_models(self) -> None:
        assert sorted(self.roster.open) == self.rows("open")
        assert sorted(self.roster.taken) == sorted(self.rows("taken"))
        assert self.roster.in_flight == len(self.rows("open")) + len(self.rows("taken"))
        assert sorted(self.roster.free) == sorted(self.free())
        assert len(self.roster.free) == len(self.free())

    @invariant()
    def the_unexplored_are_counted(self) -> None:
        present = [member for member in self.roster.members.values() if not member.gone]
        assert self.roster.unexplored == sum(member.count == 0 for member in present)

    @invariant()
    def no_node_has_two_rows(self) -> None:
        rows = [row.node for row in (*self.roster.open.values(), *self.roster.taken.values())]
        assert len(rows) == len(set(rows))
        for row in (*self.roster.open.values(), *self.roster.taken.values()):
            assert self.roster.members[row.node].row is row

    @invariant()
    def the_fingerprint_is_of_the_free_set(self) -> None:
        assert self.roster.free.fingerprint == fingerprint(*self.free())


TestRoster = pytest.mark.slow(RosterMachine.TestCase)
TestRoster.settings = settings(max_examples=60, stateful_step_count=40)
