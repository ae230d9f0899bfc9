"""Workers that stay: only a fresh call with the right key starts a run, and keys are kept well."""

from dataclasses import replace
from math import inf
from types import SimpleNamespace

import pytest

from flame.config import World
from flame.errors import ConfigError
from flame.real.processes import persistent_worker, worker_invites
from flame.real.processes.persistent_worker import STARTS, PersistentWorker, ServedRun
from flame.real.processes.worker_registry import WorkerList, read_member
from flame.real.transport.invitations import CallAnswer, Dismissal, ListedWorker, WorkerCall
from flame.real.transport.mqtt_link import Raw
from flame.real.transport.packet_seals import KEY, KEY_BYTES, write_key

FIRST, SECOND = (f"20260101T00000{n}Z_mine_fedavg_n4_s1_real" for n in (1, 2))
BROKER = "localhost:9"


@pytest.fixture(autouse=True)
def state(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state" / "flame" / "workers"


class Desk:
    """A worker whose runs are only noted, and a launcher's side of the calls."""

    def __init__(self, member=None):
        self.member, self.jobs, self.said = member or ListedWorker.new("a", None), [], []
        self.worker, self.packets = PersistentWorker(self.member, self.start, self.said.append), []

    def start(self, call, key, starts):
        job = SimpleNamespace(call=call, key=key, starts=starts, called=inf, outcome=None)
        job.sends_records = call.wants_records
        job.end = lambda say: setattr(job, "outcome", job.outcome or ServedRun("idle", "ended"))
        self.jobs.append(job)
        return job

    def call(self, session, run, member=None, **more):
        call = WorkerCall(session, len(self.packets) + 1, run, "w0", **more)
        self.packets.append(Raw(*(member or self.member).pack(call), 0))
        return self.worker.take(self.packets[-1])

    def handshake(self, session, run):
        return self.call(session, run, challenge=self.call(session, run).challenge)


def test_recorded_calls_start_nothing():
    desk = Desk()
    for session, run in (("one", FIRST), ("two", SECOND)):
        assert desk.handshake(session, run).state == "serving"
        desk.jobs[-1].outcome = ServedRun("done")
    restarted = Desk(desk.member)
    for packet in desk.packets:
        desk.worker.take(packet)
        restarted.worker.take(packet)
    assert [job.call.run for job in desk.jobs] == [FIRST, SECOND]
    assert restarted.jobs == []


def test_a_call_that_was_held_back_starts_nothing(monkeypatch):
    desk = Desk()
    challenge = desk.call("one", FIRST).challenge
    monkeypatch.setattr(persistent_worker, "CHALLENGE_S", -1)
    assert desk.call("one", FIRST, challenge=challenge).state == "idle"


def test_each_run_and_each_resume_has_a_key_that_is_in_no_packet():
    desk = Desk()
    for session, run in (("one", FIRST), ("resumed", FIRST), ("two", SECOND)):
        desk.handshake(session, run)
        desk.call(session, run, is_last=True)
    keys = {job.key for job in desk.jobs} | {desk.member.key}
    assert len(keys) == 4
    sent = b"".join(packet.payload for packet in desk.packets)
    assert not any(key in sent or key.hex().encode() in sent for key in keys)


def test_a_call_with_another_key_is_refused_and_named_once():
    desk, other = Desk(), ListedWorker.new("a", None)
    challenge = desk.call("one", FIRST).challenge
    assert [desk.call("one", FIRST, other, challenge=challenge) for _ in range(2)] == [None, None]
    assert (desk.jobs, len(desk.said)) == ([], 1)
    assert (
        desk.worker.take(Raw(desk.member.topic(Dismissal), other.pack(Dismissal())[1], 0)) is None
    )
    with pytest.raises(ConfigError, match="was withdrawn"):
        desk.worker.take(Raw(*desk.member.pack(Dismissal()), 0))


@pytest.mark.parametrize("run", ["", "..", FIRST.replace("fedavg", "a/../../b")])
def test_only_the_name_of_a_run_becomes_a_folder(run):
    assert Desk().handshake("one", run).state == "idle"


def test_a_worker_is_busy_until_its_launcher_stops_calling():
    desk = Desk()
    desk.handshake("one", FIRST)
    answer = desk.handshake("two", SECOND)
    assert (answer.state, answer.about) == ("busy", FIRST)
    desk.call("one", FIRST, is_last=True)
    desk.worker.take(desk.packets[1])  # an earlier call doesn't keep it
    assert desk.handshake("two", SECOND).state == "serving"
    assert desk.jobs[0].outcome.about == "ended"


def test_a_worker_that_comes_too_late_only_sends_its_records():
    desk = Desk()
    challenge = desk.handshake("one", FIRST).challenge
    for _ in range(2):
        challenge = desk.call("one", FIRST, challenge=challenge, wants_records=True).challenge
    assert [job.sends_records for job in desk.jobs] == [False, True]


def test_a_process_that_keeps_dying_is_given_up():
    desk = Desk()
    for _ in range(STARTS):
        assert desk.handshake("one", FIRST).state == "serving"
        desk.jobs[-1].outcome = ServedRun("idle", "its process ended with code -9")
    answer = desk.handshake("one", FIRST)
    assert (answer.state, "code -9" in answer.about) == ("refused", True)
    assert desk.handshake("two", SECOND).state == "serving"


def test_a_launcher_heeds_only_new_answers_of_its_session(tmp_path, monkeypatch):
    member = read_member(WorkerList(BROKER).add("a"), None)
    monkeypatch.setattr(worker_invites, "_earlier_slots", lambda run: {})
    caller = worker_invites.Inviter(tmp_path, World(broker=BROKER, workers=0, remote=1), ["w0"])
    called = caller._called["w0"]
    answer = CallAnswer(called.call.session, 5, "process", "", "serving", "", "host", "code")
    refusal = replace(answer, state="refused")
    for sent in (
        member.pack(answer),
        member.pack(replace(refusal, number=4)),
        member.pack(replace(refusal, number=6, session="of an earlier run")),
        member.pack(replace(refusal, number=6, process="started twice")),
        ListedWorker.new("a", None).pack(replace(refusal, number=6)),
    ):
        if found := worker_invites._answer_in(Raw(*sent, 0), member, called.call.session):
            caller._take(called, found)
    assert (called.answer, caller.news.empty()) == (answer, True)


def test_a_new_worker_takes_the_place_of_a_removed_one(state):
    roster = WorkerList(BROKER, "alice")
    keys = [roster.add(name) for name in "abc"]
    roster.remove(["b"])
    assert roster.add("a") == keys[0]
    assert roster.add("b") != keys[1]
    assert [member.name for member in roster.members()] == ["a", "b", "c"]
    assert (WorkerList(BROKER).members(), WorkerList(BROKER).others()) == ([], [f"alice@{BROKER}"])
    assert [path.stat().st_mode & 0o077 for path in (state, *state.iterdir())] == [0, 0]


def test_a_resumed_run_calls_the_workers_that_it_had():
    members = [ListedWorker.new(name, None) for name in "abc"]
    dealt = worker_invites._deal(["w0", "w1", "w2", "w3"], members, {"w0": "gone", "w1": "a"})
    assert {slot: member.name for slot, member in dealt.items()} == {
        "w0": "b",
        "w1": "a",
        "w2": "c",
    }


@pytest.mark.parametrize("text", ["", "{}", '["a:12"]', "[1]", f'["a/b:{"0" * 64}"]'])
def test_damaged_keys_are_named_and_not_overwritten(state, text):
    WorkerList(BROKER).add("a")
    [file] = state.iterdir()
    file.write_text(text)
    with pytest.raises(ConfigError, match="can't be read"):
        WorkerList(BROKER).add("b")
    assert file.read_text() == text


@pytest.mark.parametrize(
    ("command", "says"),
    [
        (f"workers add a b/c --broker {BROKER}", "`b/c` can't be the name"),
        ("workers add a --broker embedded", "private to a run"),
        (f"workers remove a --broker {BROKER}", "unknown worker `a`"),
        (f"workers --broker {BROKER}", "flame workers add"),
        (f"worker --join {BROKER}", "add `--run`"),
        (f"worker --join {BROKER} --device gpu", "unknown device `gpu`"),
    ],
)
def test_a_wrong_command_is_explained(refused, state, monkeypatch, command, says):
    monkeypatch.setenv(KEY, write_key("w0", bytes(KEY_BYTES)))
    refused(command.split(), says)
    assert not state.exists()
