"""Clients that don't work cost no work. These tests count calls and bytes, and time nothing."""

import pickle
import sys
from functools import partialmethod
from random import Random
from tempfile import TemporaryDirectory

import orjson
import pytest
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.core.client_names import Names
from flame.core.progress import Progress
from flame.core.time import seconds
from flame.fleet import availability
from flame.fleet.availability import HORIZON, traces, unfolding_traces
from flame.fleet.work_durations import Workloads
from flame.policies.select.feddance import FedDance, utility
from flame.policies.select.sampling import best
from flame.policies.select.view import SelectView, Table
from flame.roles.candidates.free_clients import FreeNodes
from flame.roles.candidates.known_availability import KnownAvailability
from flame.roles.roster import Profile, Roster, RosterEntry
from flame.runtime.simulation import Simulation
from flame.runtime.storage import checkpoint
from flame.store.rundir import RunDir
from flame.tensors import client_draws, numba_start
from tests.stage import condition

pytestmark = pytest.mark.slow

PHONES = {
    str(n): {"active": [n * 10], "inactive": [n * 10 + 40], "finish_time": 300} for n in range(25)
}


@pytest.fixture
def phones(tmp_path):
    (tmp_path / "phones.json").write_bytes(orjson.dumps(PHONES))
    return {"trace": "file", "path": str(tmp_path / "phones.json"), "reuse": True}


def crowd(clients, updates=40, **changes):
    sizes = {"clients": clients, "buffer_size": 4, "concurrency": 4, "stop": {"accepts": updates}}
    usual = {"select": "random", "delays": {"lognormal": {}}, "refill": "at_arrival"}
    return condition(**usual | sizes | changes)


def calls(condition, monkeypatch):
    """Return the calls of Python functions in the event loop, after the first assignments."""
    count, start, before = 0, Simulation.start, sys.getprofile()

    def counting(frame, event, argument):
        nonlocal count
        count += event == "call"

    def run(self, kept, inner=Simulation.run):
        try:
            return inner(self, kept)
        finally:
            sys.setprofile(before)

    with monkeypatch.context() as patch, TemporaryDirectory() as runs:
        patch.setattr(Simulation, "start", lambda self: (start(self), sys.setprofile(counting)))
        patch.setattr(Simulation, "run", run)
        assert flame.run(condition, flame.World(checkpoint=0), runs=runs).verdict == "COMPLETED"
    return count


@pytest.mark.parametrize(
    "select",
    [
        "random",
        "refl",
        "feddance",
        {"type": "random", "by": "samples"},
        {"type": "random", "every": "commit"},
        {"type": "power_of_choice", "variant": "rpow"},
    ],
    ids=str,
)
def test_a_selection_makes_no_call_for_an_idle_client(select, monkeypatch):
    monkeypatch.setattr(client_draws, "MANY", 1)
    monkeypatch.setattr(numba_start, "WORTH_NS", 0)
    toy = {"task": {"type": "toy", "features": 2, "classes": 2, "samples": 8}, "select": select}
    few, many = (calls(crowd(count, **toy), monkeypatch) for count in (400, 4_000))
    assert many < 1.5 * few


VARYING = {"select": "async_oort", "speed_variation": {"sd": 0.5}}


def test_oort_prices_no_idle_client_again_when_speeds_vary(monkeypatch):
    monkeypatch.setattr(client_draws, "MANY", 1)
    monkeypatch.setattr(numba_start, "WORTH_NS", 0)
    few, many = (calls(crowd(count, **VARYING), monkeypatch) for count in (100, 1_000))
    assert many < 1.5 * few


@pytest.mark.parametrize("more", [{}, {"population": {"joins": {"t03": 20}}}], ids=str)
def test_oort_decides_as_if_it_priced_everyone(more, monkeypatch, tmp_path):
    def selections():
        run = flame.run(crowd(12, 120, **VARYING, **more), runs=tmp_path)
        return run.frame("selection").select("chosen", "scores").rows()

    quick = selections()
    monkeypatch.setattr(Table, "updated_column", partialmethod(Table.column, varies=True))
    assert selections() == quick


@pytest.mark.parametrize("trace", ["syn_50", "phone_3st_50"])
def test_a_short_trace_is_right_until_its_end(trace):
    given = crowd(10, availability={"trace": trace, "time_scale": 7})
    for node, whole in traces(given).items():
        for place, end in enumerate(whole.instants[:5], 1):
            short = traces(given, until=end)[node]
            assert (short.instants, short.states) == (whole.instants[:place], whole.states[:place])
        assert traces(given, until=seconds(HORIZON))[node] == whole


def test_an_update_scans_nobody_when_phones_are_scarce(phones, monkeypatch):
    def per_update(count):
        scarce = {"availability": phones, "awareness": "oracular", "concurrency": count // 2}
        short, long = (calls(crowd(count, n, **scarce), monkeypatch) for n in (20, 100))
        return (long - short) / 80

    assert per_update(1_000) < 1.5 * per_update(100)


def test_a_run_stores_nothing_for_an_idle_client(tmp_path):
    def stored(count):
        run = flame.run(crowd(count), flame.World(checkpoint=5), runs=tmp_path)
        files = [run.path / "checkpoint", *run.path.glob("telemetry/*")]
        return run, sum(file.stat().st_size for file in files if file.is_file())

    (listed, few), (unlisted, many) = stored(1_000), stored(200_000)
    assert many < 1.5 * few
    assert len(RunDir(listed.path).delays) == 1_000
    worked = dict(unlisted.frame("trainer_round").select("trainer", "delay_ns").iter_rows())
    assert worked.items() <= RunDir(unlisted.path).delays.items()


def test_the_command_line_models_only_a_sample_of_the_devices(tmp_path, monkeypatch):
    made, profile = [], Workloads.profile
    monkeypatch.setattr(Workloads, "profile", lambda *given: made.append(1) or profile(*given))
    run_set = {"task": "surrogate", "clients": 100_000, "stop": {"rounds": 2}, "seeds": [1]}
    file = tmp_path / "experiments.yaml"
    file.write_bytes(orjson.dumps({"run_sets": {"big": run_set | {"baselines": ["fedavg"]}}}))
    places = ["--experiments", str(file), "--runs", str(tmp_path / "runs")]
    done = CliRunner().invoke(app, ["run", "big", "--mode", "sim", "--yes", "--pool", "0", *places])
    assert done.exit_code == 0, done.output
    assert 0 < len(made) < 20_000


@pytest.mark.parametrize(
    ("every", "versions"), [(None, [0, 30, 40, 50, 59, 69, 79, 89]), (25, [0, 25, 50, 75])]
)
def test_checkpoints_are_spaced_by_their_cost_unless_asked_for(
    every, versions, tmp_path, monkeypatch
):
    """On this clock a commit takes a second, and a checkpoint a quarter."""
    written, version = [], 0

    def keep(self, now, state, inner=checkpoint.Checkpoints.keep):
        nonlocal version
        version = now
        return inner(self, now, state)

    monkeypatch.setattr(checkpoint.Checkpoints, "keep", keep)
    monkeypatch.setattr(checkpoint.Checkpoint, "write", lambda *_: written.append(version))
    monkeypatch.setattr(checkpoint, "perf_counter", lambda: version + len(written) / 4)
    flame.run(crowd(10, 360), flame.World(checkpoint=every), runs=tmp_path)
    assert written == versions


@pytest.mark.parametrize("kind", ["syn_50", "phone_2st"])
def test_awareness_generates_only_the_start_of_each_trace(kind, tmp_path, monkeypatch):
    events, generate = [], availability._generate

    def counted(kind, node):
        return (events.append(event) or event for event in generate(kind, node))

    monkeypatch.setattr(availability, "_generate", counted)
    flame.run(crowd(300, availability={"trace": kind}, awareness="oracular"), runs=tmp_path)
    assert 300 < len(events) < 10 * 300


@pytest.mark.parametrize("scale", [1, 7.3, 3e11])
@pytest.mark.parametrize("kind", ["syn_10", "syn_50", "phone_2st", "phone_3st_50"])
def test_an_unfolding_trace_answers_as_the_whole_one(kind, scale):
    given, random = crowd(6, availability={"trace": kind, "time_scale": scale}), Random(0)
    lap = seconds(HORIZON / scale)
    for node, whole in traces(given).items():
        for reach in (lap // 300, lap // 10, 3 * lap):
            trace = unfolding_traces(given)[node]
            edges = [t + by for t in whole.instants[1:] for by in (-1, 0) if t < reach][:20]
            for t in [0, *edges, *(random.randrange(reach) for _ in range(20))]:
                for name in ("next_change", "available", "next_available"):
                    assert getattr(trace, name)(t) == getattr(whole, name)(t)
                assert trace.stays(t, t + lap // 999) == whole.stays(t, t + lap // 999)
            for name in ("after_online", "after_session"):
                for length in (0, lap // 5_000, lap // 50):
                    ask = getattr(unfolding_traces(given)[node], name)
                    assert ask(0, length) == getattr(whole, name)(0, length)


@pytest.mark.parametrize("seed", range(5))
def test_shared_traces_change_the_free_clients_as_separate_ones_do(phones, seed):
    """The next return is also held against a search of all clients."""
    given, random = crowd(80, availability=phones), Random(seed)
    shared, later = traces(given), dict.fromkeys(["t03", "t40"])
    devices = {node: Profile(node, seconds(5)) for node in given.nodes}
    rosters = [
        Roster(devices, each, KnownAvailability("oracular", each))
        for each in (shared, dict(shared))
    ]
    stamp, rows = 0, dict[str, int]()
    for roster in rosters:
        roster.begin(given.nodes, later)
    for step in range(150):
        stamp += seconds(random.choice([0, 1, 10, 100]))
        node = random.choice(given.nodes)
        for roster in rosters:
            if step == 50:
                roster.join("t03", stamp)
            roster.advance(stamp)
            if node in roster.free:
                rows[node] = roster.dispatch(node, stamp, Progress(), "full").id
            elif rows.get(node) in roster.open:
                roster.reject(rows[node])
            elif step % 3 == 0 and not roster.come_back(node, stamp):
                roster.leave(node)
        away = [n for n, each in rosters[1].members.items() if each.idle and not each.believed]
        first = min(shared[node].next_available(stamp) for node in away)
        assert [roster.next_free(stamp) for roster in rosters] == [first, first]
        assert [*rosters[0].free] == [*rosters[1].free]
        assert all(shared[node].available(stamp) for node in rosters[0].free)
        rosters[0] = pickle.loads(pickle.dumps(rosters[0]))


def test_free_clients_survive_a_pickle_and_give_their_columns():
    nodes = Names(12)
    free = FreeNodes(nodes, {node: 10 + nodes.index(node) for node in reversed(nodes)})
    for node in ("t02", "t11", "t00"):
        free.remove(node)
    free.add("t02")
    copy = pickle.loads(pickle.dumps(free))
    assert ([*copy], copy.fingerprint) == ([*free], free.fingerprint)
    assert [node in copy for node in nodes] == [node not in ("t00", "t11") for node in nodes]
    assert [copy.index(node) for node in free] == [*range(10)]
    assert copy.texts().tolist() == [node.encode() for node in free]
    assert copy.samples().tolist() == [10 + int(node[1:]) for node in free]


@pytest.mark.parametrize("seed", range(8))
def test_feddance_skips_only_clients_that_cant_win(seed):
    random, nodes = Random(seed), Names(60)
    members = {node: RosterEntry(Profile(node, 1)) for node in nodes}
    members["t07"].count, members["t07"].loss = 1, (loss := random.choice([-1.0, 0.0, 2.0]))
    here = {node: random.random() < seed / 7 for node in nodes}
    view = SelectView(nodes, Progress(), seed, 0, members, stays=lambda node, *_: here[node])
    scores = {node: utility(here[node], loss, 0.0, 0, 0) for node in nodes}
    assert FedDance().choose(view, 5, None)[1].scores == best(scores, 5, view)
    for member in members.values():
        member.count, member.loss = 1, random.randint(-2, 6)
    scores = {node: utility(here[node], members[node].loss, 0.0, 0, 0) for node in nodes}
    assert FedDance().choose(view, 5, None)[1].scores == best(scores, 5, view)
