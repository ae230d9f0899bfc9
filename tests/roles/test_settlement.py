"""Clients that do less than they were allowed, against times and costs by hand."""

import pytest
import torch
from torch.nn.functional import cross_entropy

import flame
from flame.launch.resumption.continuation import resume
from flame.runtime.replay import replay
from flame.store.rundir import RunDir
from flame.store.slot_timeline import slots_of
from flame.tasks.task import TaskWarning
from parity.invariants.laws import check_run
from tests.counting.small import FORWARD, GRADIENT, WEIGHT_BYTES, TwoLayers, condition, device_file
from tests.launch.interrupted import books, cut_short

STEP_S = 5 * GRADIENT / 1e6
BYTE_A_MS = {"up_mbit": 0.008}
WITH_DELAYS = {"count_work": False, "delays": {"values": [1.0, 2.0]}}


def broken_laws(run):
    rulings = check_run(RunDir(run.path))
    return {each.law.name: found for each in rulings if (found := each.broke or each.result.faults)}


def steps_of(client, version):
    return 1 + (2 * client + 3 * version) % 5


class StopsEarly(flame.Algorithm):
    batch_size: int = 5
    steps: int = 6
    epochs: None = None

    def fit(self, client):
        for step, (x, y) in enumerate(client.batches(), 1):
            client.step(client.loss(client.model(x), y))
            if step == steps_of(client.number, client.version):
                break


class Declares(flame.Algorithm):
    batch_size: int = 5

    def send(self, server, client):
        return flame.Message(server.weights, steps=steps_of(client, server.version))


@pytest.fixture
def boards(tmp_path):
    return [device_file(tmp_path), device_file(tmp_path, "slow", speed=0.5)]


def round_times(run):
    return run.curve()["time_s"].diff().fill_null(run.curve()["time_s"][0]).to_list()


def slowest(rounds, step_s):
    return [max(steps_of(c, v) * step_s * (1 + c % 2) for c in range(4)) for v in range(rounds)]


@pytest.mark.slow
def test_a_round_closes_when_its_last_client_has_truly_finished(boards, tmp_path):
    run = flame.run(condition(StopsEarly(), hardware=boards, stop={"rounds": 3}), runs=tmp_path)
    steps = {(c, v): steps_of(c, v) for c in range(4) for v in range(3)}
    busy_s = sum(count * STEP_S * (1 + c % 2) for (c, _), count in steps.items())
    waiting_s = 4 * sum(slowest(3, STEP_S)) - busy_s
    assert round_times(run) == pytest.approx(slowest(3, STEP_S))
    assert run.curve()["flops"][-1] == pytest.approx(sum(steps.values()) * 5 * GRADIENT)
    assert run.curve()["joules"][-1] == pytest.approx(5 * busy_s + 0.5 * waiting_s)
    worked_ns = sum(slot.done - slot.start for slot in slots_of(RunDir(run.path)))
    assert worked_ns / 1e9 == pytest.approx(busy_s)
    assert run.frame("accepted")["trainer"].to_list() == ["t0", "t2", "t1", "t3"] * 3
    assert broken_laws(run) == {}


ABSENCES = {"trace": "syn_50", "time_scale": 150}
IN_PAIRS = {"buffer_size": 2, "concurrency": 2, "select": {"type": "random", "every": "round"}}
SETTINGS = {
    "plain": {},
    "by the pass": {"delays": {"values": [1.0, 2.0], "per_pass": {"backward": 1.3}}},
    "varying": {
        "speed_variation": {"sd": 0.5},
        "network": {"seconds": 0.1, "server_down_mbit": 0.01},
    },
    "away": {"availability": ABSENCES, **IN_PAIRS},
    "pausing": {"availability": ABSENCES | {"offline_work": "pause"}, **IN_PAIRS},
    "a limit on time": {"stop": {"runtime_s": 35}, "eval": {"seconds": 11.0, "blocks": False}},
}


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.slow] * (name != "away")) for name in SETTINGS]
)
def test_the_times_are_those_of_a_server_that_knew_the_steps(name, tmp_path):
    settings = WITH_DELAYS | {"stop": {"rounds": 5}} | SETTINGS[name]
    early, known = (
        flame.run(condition(method, **settings), runs=tmp_path)
        for method in (StopsEarly(), Declares())
    )
    closes = [run.frame("agg_round")["stamp_ns"].to_list() for run in (early, known)]
    assert closes[0] == pytest.approx(closes[1], abs=10)
    assert len(closes[0]) >= 3
    assert broken_laws(early) == {}


class OddOnesStop(StopsEarly):
    def fit(self, client):
        for x, y in client.batches():
            client.step(client.loss(client.model(x), y))
            if client.number % 2:
                break


class Quickest(flame.Policy):
    """Tries all clients, and then takes those with the shortest round trips."""

    def choose(self, view, want, state):
        table = view.table()
        trips = table.column("trip", view.round_trip, varies=view.costs_vary)
        ranked = sorted(zip(table.count > 0, trips, table.names, strict=True))
        return [str(name) for *_, name in ranked[:want]], state

    def scores(self, state): ...


@pytest.mark.slow
def test_selectors_see_the_settled_times(tmp_path):
    settings = WITH_DELAYS | IN_PAIRS | {"select": Quickest(), "stop": {"rounds": 4}}
    run = flame.run(condition(OddOnesStop(), **settings), runs=tmp_path)
    assert round_times(run) == pytest.approx([6, 2, 2, 2])


def with_leaves(leaves):
    population = {"leaves": leaves, "joins": {"t4": 5.0, "t5": 5.0}}
    sizes = {"task": TwoLayers(sizes=(25,) * 6), "clients": 6}
    return condition(OddOnesStop(), population=population, **sizes, **WITH_DELAYS)


@pytest.mark.slow_except("3.0-0123")
@pytest.mark.parametrize(("at_s", "counted"), [(3.0, "0123"), (1.0, "0245")])
def test_an_update_that_has_arrived_survives_its_clients_leave(at_s, counted, tmp_path):
    run = flame.run(with_leaves({"t1": at_s, "t3": at_s}), runs=tmp_path)
    assert sorted(run.frame("accepted")["trainer"][:4]) == [f"t{number}" for number in counted]
    assert round_times(run) == pytest.approx([6 if at_s > 2 else 5 + 6, 6])
    assert broken_laws(run) == {}


@pytest.mark.slow
@pytest.mark.real
def test_a_pair_with_leaves_is_equal(tmp_path):
    made = with_leaves({"t1": 3.0, "t3": 4.0})
    assert flame.pair(made, runs=tmp_path, wait=False).verdict == "EQUAL"


@pytest.mark.slow
def test_a_model_that_came_with_a_question_is_not_sent_again(tmp_path):
    settings = (
        WITH_DELAYS | IN_PAIRS | {"select": "power_of_choice", "network": {"down_mbit": 0.001}}
    )
    own, plain = (
        flame.run(condition(each, **settings), runs=tmp_path)
        for each in (TwoLosses(), flame.FedAvg(batch_size=5))
    )
    assert round_times(own)[0] == round_times(plain)[0]
    assert own.frame("poll")["down_bytes"][0] == plain.frame("poll")["down_bytes"][0]
    assert broken_laws(own) == {}


class SendsSome(flame.Algorithm):
    def fit(self, client):
        super().fit(client)
        return {"values": torch.ones(10 * steps_of(client.number, client.version))}

    def combine(self, server, replies):
        server.weights["2.bias"] += 1
        took = [reply.duration_s for reply in sorted(replies, key=lambda reply: reply.client)]
        assert took == pytest.approx([self.seconds_of(c, server.version) for c in range(4)])

    def seconds_of(self, client, version):
        return 3 * (1 + client % 2) + 0.04 * steps_of(client, version)


@pytest.mark.slow
def test_an_upload_takes_the_time_of_its_true_bytes(tmp_path):
    run = flame.run(condition(SendsSome(), network=BYTE_A_MS, **WITH_DELAYS), runs=tmp_path)
    by_hand = [max(SendsSome().seconds_of(c, version) for c in range(4)) for version in (0, 1)]
    assert round_times(run) == pytest.approx(by_hand)


class Skips(flame.Algorithm):
    """It looks at all samples, and from round `since` on trains on fewer."""

    batch_size: int = 5
    since: int = 0

    def fit(self, client):
        kept = steps_of(client.number, client.version) if client.version >= self.since else 5
        for x, y in client.batches():
            with torch.no_grad():
                client.model(x)
            client.step(client.loss(client.model(x[:kept]), y[:kept]))


class PicksOutputs(flame.Algorithm):
    def fit(self, client):
        for x, y in client.batches():
            kept = steps_of(client.number, client.version)
            client.step(client.loss(client.model(x)[:kept], y[:kept]))


class SomeEpochs(flame.Algorithm):
    def fit(self, client):
        for _ in range(steps_of(int(client.given.client[1:]), client.given.version)):
            super().fit(client)


KEPT = [sum(steps_of(c, version) for c in range(4)) for version in range(4)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "flops"),
    [
        (Skips(), [100 * FORWARD + 5 * kept * GRADIENT for kept in KEPT]),
        pytest.param(
            Skips(since=3),
            [100 * FORWARD + 5 * kept * GRADIENT for kept in (20, 20, 20, KEPT[3])],
            marks=pytest.mark.warns("exactly FedAvg's results"),
        ),
        (PicksOutputs(), [100 * GRADIENT] * 4),
        (SomeEpochs(), [25 * kept * GRADIENT for kept in KEPT]),
    ],
)
def test_the_flops_are_those_of_the_samples_that_were_trained_on(method, flops, boards, tmp_path):
    curve = flame.run(condition(method, hardware=boards, stop={"rounds": 4}), runs=tmp_path).curve()
    assert curve["flops"].diff().fill_null(curve["flops"][0]).to_list() == pytest.approx(flops)


class FullGradient(flame.Algorithm):
    batch_size: int = 5

    def fit(self, client):
        client.step(sum(cross_entropy(client.model(x), y) for x, y in client.batches()))


class TwoLosses(flame.Algorithm):
    batch_size: int = 5

    def fit(self, client):
        for step, (x, y) in enumerate(client.batches()):
            outputs = client.model(x)
            client.step(outputs.square().mean() if step else client.loss(outputs, y))


class TrainsOnFifth(flame.Algorithm):
    batch_size: int = 5

    def fit(self, client):
        for x, y in client.batches():
            client.step(client.loss(client.model(x[:1]), y[:1]))


class DeclaresPasses(TrainsOnFifth):
    forward_passes = backward_passes = 0.2


class DeclaresWork(TrainsOnFifth):
    def send(self, server, client):
        return flame.Message(server.weights, work=0.2)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "share"),
    [
        pytest.param(FullGradient(), 1.0, marks=pytest.mark.warns("its modelled time")),
        (TwoLosses(), 1.0),
        pytest.param(TrainsOnFifth(), 0.2, marks=pytest.mark.warns("FLOPs of 0.2 forward")),
        (DeclaresPasses(), 0.2),
        (DeclaresWork(), 0.2),
    ],
)
def test_only_what_was_left_out_shortens_a_job_and_only_once(method, share, tmp_path):
    settings = WITH_DELAYS | SETTINGS["by the pass"]
    own, plain = (
        round_times(flame.run(condition(each, **settings), runs=tmp_path))
        for each in (method, flame.FedAvg(batch_size=5))
    )
    assert own == pytest.approx([share * seconds for seconds in plain])


def test_other_rounds_are_charged_what_was_allowed_and_the_table_says_so(boards, tmp_path):
    made = condition(StopsEarly(), hardware=boards, deadline_s=99)
    with pytest.warns(TaskWarning, match="upper bounds: 8 jobs were charged for more work"):
        run = flame.run(made, runs=tmp_path)
    assert round_times(run) == pytest.approx([2 * 6 * STEP_S] * 2)
    assert "upper bounds" in str(flame.open_runs([run]).table())


@pytest.mark.slow
def test_a_stamp_that_is_not_the_true_one_breaks_a_law(boards, tmp_path, monkeypatch):
    move = flame.roles.inbox.Inbox.move
    monkeypatch.setattr(
        "flame.roles.inbox.Inbox.move", lambda self, key, at: move(self, key, at + 1)
    )
    assert "dues" in broken_laws(flame.run(condition(StopsEarly(), hardware=boards), runs=tmp_path))


@pytest.mark.slow
def test_a_resume_and_a_replay_are_exact(boards, tmp_path):
    made = condition(StopsEarly(), hardware=boards, stop={"rounds": 4})
    whole, world = flame.run(made, runs=tmp_path / "whole"), flame.World(checkpoint=1)
    cut = cut_short(made, world, tmp_path / "cut", 35)
    assert books(resume(cut, made, world).path) == books(whole.path)
    assert not any(node.difference or node.skipped for node in replay(cut))


@pytest.mark.slow
@pytest.mark.real
def test_a_pair_is_equal(boards, tmp_path):
    wan = {"up_mbit": WEIGHT_BYTES * 8e-5}
    made = condition(StopsEarly(), hardware=boards, network=wan, stop={"rounds": 3})
    assert flame.pair(made, runs=tmp_path, wait=False).verdict == "EQUAL"
