"""A system model's rule for who is online: against traces and counts by hand, and its refusals."""

import re
from typing import ClassVar

import numpy as np
import pytest
from typer.testing import CliRunner

import flame
from bench.faults.swarm.outcomes import run_in_memory
from bench.faults.swarm.own_code import Averaging, Moody, Tiny
from bench.faults.swarm.trials import try_simulation
from bench.faults.swarm.values import RULES
from flame.analysis.availability import available
from flame.cli.entry import app
from flame.config.experiments import load
from flame.config.fleet.wan import Wan
from flame.config.free_runs import freed
from flame.config.layers import Patch
from flame.core.time import SECOND
from flame.errors import ConfigError
from flame.examples.recipes.batteries import Batteries
from flame.fleet.availability import traces
from flame.launch.preflight.preparation import prepare
from flame.portal.node_records import History
from flame.roles.candidates import online_rule
from flame.store.rundir import RunDir
from parity.invariants.availability import check_beliefs
from parity.run_pair import Run
from tests.methods.algorithm.small import PARTS, Small, Y, assert_lawful
from tests.parity.edits import Edit
from tests.roles.listed import Listed, jobs

pytestmark = pytest.mark.slow
WATTS = {"computing": 2.0, "sending": 0.0, "receiving": 0.0, "waiting": 0.0}
TRACE = {"trace": "syn_50", "time_scale": 600}
"""Its cells last a second."""


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(online_rule, "MOST_IDLE_STEPS", 200)


def small(model, **settings):
    usual = {"baseline": "fedavg", "method": {"steps": 1}, "clients": 4, "buffer_size": 4}
    usual |= {"concurrency": 4, "delays": {"values": [1.0]}, "stop": {"rounds": 3}}
    return flame.Condition(system_model=model, **usual | settings)


def rounds(history):
    """Return the time of each close, and the numbers of its clients."""
    return [
        (
            close["stamp_ns"] / SECOND,
            "".join(sorted(each["trainer"][1] for each in close["cohort"])),
        )
        for close in history.by_kind["agg_round"]
    ]


class Replaying(flame.SystemModel):
    every_s: float = 1.0

    def online(self, clients):
        stamp = round(clients.time_s * SECOND)
        like = small(None, clients=clients.count, availability=TRACE)
        return [trace.available(stamp) for trace in traces(like, until=stamp).values()]


class Solar(flame.SystemModel):
    every_s: float = 1.0

    def online(self, clients):
        return 5 + 0.25 * clients.time_s - clients.joules > 1.99


class FirstTwo(flame.Scheduler):
    def schedule(self, server):
        server.held = range(server.clients)
        if server.working:
            return
        if server.waiting:
            server.combine(server.waiting)
        elif server.online:
            server.held -= {*server.online[:2]}
        else:
            server.wake(server.time_s + 1)


SCHEDULED = {"baseline": "first two", "task": Tiny(), "method": FirstTwo(steps=1), "buffer_size": 1}


@pytest.mark.parametrize(
    "arm",
    [
        {},
        {"same_clients": True},
        {"baseline": "fedbuff", "concurrency": 6},
        {"baseline": "oort"},
        {"baseline": "fluxtune", "concurrency": 6, "method": {}},
        {"select": "power_of_choice"},
        SCHEDULED,
    ],
    ids=["fedavg", "same", "fedbuff", "oort", "fluxtune", "power_of_choice", "scheduler"],
)
def test_a_rule_that_replays_a_trace_sends_its_jobs(arm):
    both = {"clients": 8, "awareness": "oracular", "delays": {"values": [1e-5, 3e-5, 7e-5]}}
    both |= {"eval": {"seconds": 1.3701, "blocks": True, "every": 1}, "stop": {"rounds": 8}}
    traced = run_in_memory(small(None, availability=TRACE, **both | arm))
    ruled = run_in_memory(small(Replaying(), **both | arm))
    assert not traced.by_kind["withheld"]
    assert len(ruled.by_kind["presence"]) > 8
    assert jobs(ruled) == jobs(traced)
    assert ruled.by_kind["agg_eval"] == traced.by_kind["agg_eval"]


@pytest.mark.parametrize("baseline", ["fedavg", "fedbuff", "oort"])
def test_batteries_by_hand(baseline):
    """A job takes 1 s and 2 J, so job n may start once 5 + t / 4 - 2 n is 2."""
    history = run_in_memory(small(Solar(watts=WATTS), baseline=baseline, stop={"runtime_s": 30}))
    assert sorted(jobs(history)) == [
        (at, f"t{n}") for at in (0, 1, 4, 12, 20, 28) for n in range(4)
    ]
    assert sum(close["joules"] for close in history.by_kind["agg_round"]) == pytest.approx(48)


def test_the_recipe_harvests_up_to_its_capacity_and_keeps_a_reserve():
    """After 2 J, 1 J is left. It reaches 2.5 J in three steps, and never more than 3 J."""
    model = Batteries(capacity_j=3, reserve_j=2, harvest_w=0.25, harvest_every_s=2, watts=WATTS)
    history = run_in_memory(small(model, stop={"rounds": 4}))
    assert sorted({at for at, _ in jobs(history)}) == [0, 6, 14, 22]
    paused = {"seconds": 99, "blocks": True, "every": 1}
    history = run_in_memory(small(model, eval=paused, stop={"rounds": 3}))
    told = history.by_kind["presence"]
    assert [each["stamp_ns"] / SECOND for each in told if "t0" in each["went"]][:2] == [1, 101]


def test_all_algorithms_meet_the_same_chain():
    def world(**arm):
        made = small(Moody(every_s=0.3), clients=8, stop={"runtime_s": 9}, **arm)
        told = run_in_memory(made).by_kind["presence"]
        return [(each["stamp_ns"], each["went"], each["came"]) for each in told]

    assert len(world()) > 20
    assert world() == world(baseline="fedbuff", concurrency=7, delays={"values": [0.1, 2.0]})


@pytest.mark.parametrize(
    "settings", [{}, {"deadline_s": 9}, {"clients": 5, "population": {"joins": {"t4": 99.0}}}]
)
def test_by_rounds_a_short_round_closes_and_an_empty_one_takes_no_time(settings):
    history = run_in_memory(small(Listed(steps=("014", "", "4", "2", "0123")), **settings))
    assert rounds(history) == [(1, "01"), (2, "2"), (3, "0123")]
    assert history.by_kind["presence"][-1]["step"] == 4
    assert history.by_kind["run_end"][0]["with_fewer"] is None


def test_by_rounds_a_buffer_that_cant_fill_goes_on_to_the_next_step():
    made = small(Listed(steps=("01", "", "23")), baseline="fedbuff", refill="at_close")
    assert rounds(run_in_memory(made))[0] == (2, "0123")


def test_by_rounds_a_scheduler_is_called_again_after_an_empty_round():
    history = run_in_memory(small(Listed(steps=("3", "", "123")), **SCHEDULED))
    assert rounds(history) == [(1, "3"), (2, "12"), (3, "12")]


def test_by_rounds_a_client_that_joins_is_waited_for_if_no_step_brings_another():
    made = small(Listed(steps=("3",)), population={"joins": {"t3": 7.0}})
    assert rounds(run_in_memory(made)) == [(8, "3"), (9, "3"), (10, "3")]


def test_by_time_a_round_waits_or_meets_its_deadline_and_no_job_is_interrupted():
    model, first = Listed(steps=("01", "", "", "23"), every_s=0.75), {"stop": {"rounds": 1}}
    assert rounds(run_in_memory(small(model, **first))) == [(3.25, "0123")]
    assert rounds(run_in_memory(small(model, deadline_s=2, **first))) == [(2, "01")]


class OnlyTheLast(flame.Policy):
    def choose(self, view, want, state):
        return ["t3"] if "t3" in view.free else [], state

    def scores(self, state):
        return None


@pytest.mark.parametrize(("every_s", "closed_s"), [(None, 1), (2, 5)])
def test_a_selector_that_wants_nobody_online_gets_later_steps(every_s, closed_s):
    model = Listed(steps=("01", "0", "03"), every_s=every_s)
    made = small(model, select=OnlyTheLast(), buffer_size=1, concurrency=1)
    assert rounds(run_in_memory(made))[0] == (closed_s, "3")


def test_a_long_job_is_no_wait_for_the_rule():
    made = small(
        Listed(steps=("01",), every_s=1e-3), buffer_size=2, concurrency=3, stragglers="drop"
    )
    assert rounds(run_in_memory(made))[-1] == (3, "01")


@pytest.mark.parametrize(
    ("model", "settings", "why"),
    [
        (Listed(steps=("",)), {}, "200 steps .* 0 of 4"),
        (Listed(steps=("01",), every_s=1), {}, "200 steps .* 2 of 4"),
        (Listed(steps=("01",)), {"baseline": "fedbuff", "refill": "at_close"}, "200 steps"),
        (Listed(steps=("",), every_s=1), SCHEDULED, "200 steps"),
        (Listed(steps=("0123",), every_s=1e-7), {}, "raise its `every_s`"),
        (Listed(steps=("01",), every_s=0.7), {"availability": TRACE, "dropouts": "wait"}, "200"),
    ],
    ids=["nobody", "too few", "buffer", "scheduler", "tiny steps", "a trace returns the kept out"],
)
def test_no_wait_is_endless(model, settings, why):
    history = run_in_memory(small(model, **settings))
    assert history.verdict == "STARVED"
    assert re.search(why, history.reason)


@pytest.mark.parametrize("rule", [RULES[1], RULES[6]], ids=["rounds", "joules"])
def test_a_kill_a_replay_and_the_checks(rule, tmp_path):
    plain = {"seed": 3, "baseline": "fedavg", "method": {"type": "local_sgd", "steps": 1}}
    plain |= {"clients": 6, "buffer_size": 3, "system_model": rule, "stop": {"rounds": 6}}
    trial = try_simulation(plain | {"availability": TRACE, "delays": {"values": [0.1]}}, tmp_path)
    assert (trial.end, trial.faults) == ("COMPLETED", {})


class ByClass(flame.SystemModel):
    wants_labels = True

    def online(self, clients):
        counts = [np.bincount(Y[list(part)], minlength=4).tolist() for part in PARTS]
        assert clients.labels.tolist() == counts
        return clients.labels[:, clients.step % 4] > 8


@pytest.mark.real
def test_a_pair_with_labels_is_equal_and_counts_its_absences():
    pair = flame.pair(small(ByClass(), task=Small()), workers=1, wait=False)
    assert pair.verdict == "EQUAL", pair.explain()
    assert pair.report.exercised["absences"] == 3
    for rung in ("known_availability", "duty_cycle"):
        assert pair.report.of(rung).verdict == "PASS"
    assert_lawful(pair.real)


def test_figures_the_portal_and_the_checks_read_the_records():
    made = small(Listed(steps=("012", "01", "013"), every_s=1.5), buffer_size=2, concurrency=2)
    run = RunDir(flame.run(made).path)
    half = SECOND * 3 // 2
    online = {"t0": [(0, 4 * SECOND)], "t2": [(0, half)], "t3": [(2 * half, 4 * SECOND)]}
    assert available(run, 4 * SECOND).items() >= online.items()
    assert History(run).load().explain("t2") == (
        "away",
        "can't be chosen: the system model has it offline",
    )
    assert not check_beliefs(Run("sim", run)).faults
    Edit(run).each("presence", lambda record: record["went"].extend(["t0", "t1"]))
    assert "kept it out" in check_beliefs(Run("sim", RunDir(run.path))).faults[0]


def test_a_job_that_is_sent_while_the_server_waits_to_settle_is_punctual():
    model, delays = Listed(steps=("0", "01"), every_s=0.25), {"values": [1.0, 0.1]}
    own = {"baseline": "own", "task": Tiny(), "method": Averaging(steps=1), "delays": delays}
    assert_lawful(flame.run(small(model, buffer_size=2, concurrency=2, **own)))


def test_short_rounds_pass_the_checks_with_few_records():
    assert_lawful(flame.run(small(Listed(steps=("01", "", "2"))), flame.World(level="commits")))


class Mistaken(flame.SystemModel):
    mistake: str
    answers: ClassVar = {
        "chances": lambda clients: clients.rng.random(clients.count),
        "numbers": lambda clients: [0, 3],
        "short": lambda clients: [True, False],
        "nothing": lambda clients: None,
        "time": lambda clients: clients.time_s > 1,
        "joules": lambda clients: clients.joules < 1,
        "labels": lambda clients: clients.labels[:, 0] > 0,
        "global": lambda clients: clients.step == 0 or np.random.rand(clients.count) < 0.5,
        "one": lambda clients: bool(clients.rng.random(clients.count) < 0.5),
        "notes": lambda clients: clients.notes.update(own=lambda: 0) is None,
    }

    def online(self, clients):
        return self.answers[self.mistake](clients)


@pytest.mark.parametrize(
    ("mistake", "said"),
    [
        ("chances", r"returns float64 of the shape \(4,\)"),
        ("numbers", "returns int"),
        ("short", "a bool for each of the 4 clients"),
        ("nothing", "returns None"),
        ("time", "give it `every_s`.*`every_s: float = 1` in its class"),
        ("joules", "give it `watts`"),
        ("labels", "give it `wants_labels = True`"),
        ("global", "draws from a global generator"),
        ("one", "all clients at once"),
        ("notes", "no checkpoint can hold"),
    ],
)
def test_a_mistaken_rule_is_refused(mistake, said):
    with pytest.raises(ConfigError, match=said):
        run_in_memory(small(Mistaken(mistake=mistake)))


@pytest.mark.parametrize(
    ("settings", "said"),
    [
        ({"aggregate": {"type": "dp", "noise_multiplier": 1.0, "norm": 1.0}}, "clients' data"),
        ({"baseline": "refl"}, "reads traces"),
        ({"select": "feddance"}, "reads traces"),
        ({"awareness": "none"}, "hides only traces"),
    ],
)
def test_settings_that_a_rule_would_void_are_refused(settings, said):
    with pytest.raises(ConfigError, match=said):
        small(Moody(), **settings)


@pytest.mark.parametrize("every_s", [0, -1, 1e10])
def test_a_step_has_a_length(every_s):
    with pytest.raises(ConfigError, match="the seconds of a step"):
        small(Moody(every_s=every_s))


def test_a_server_may_be_blind_by_its_baseline_by_a_dump_or_to_a_trace():
    blind = small(Moody(), baseline="fwdllm", method={})
    assert blind.awareness == flame.Condition(**blind.model_dump()).awareness == "none"
    assert small(Moody(), awareness="none", availability=TRACE).awareness == "none"


def test_commands_refuse_a_blind_server_and_a_free_run():
    rule = "system_model=bench.faults.swarm.own_code:Moody"
    patches = [*map(Patch.parse, [rule, "awareness=none"])]
    assert load().resolve("toy", patches=patches[:1])
    with pytest.raises(ConfigError, match="hides only traces"):
        load().resolve("toy", patches=patches)
    with pytest.raises(ConfigError, match="a free run has no `system_model`"):
        freed(small(Moody()))
    done = CliRunner().invoke(app, ["run", "toy", "--mode", "real", "--free", "--set", rule])
    assert "a free run has no `system_model`" in done.output + str(done.exception)


class Sites(flame.Task):
    model, test = Small.model, Small.test
    norm: bool = False
    frozen: bool = False

    def client_train(self, client):
        return Small().train()


def test_labels_need_classes_and_the_clients_data():
    with pytest.raises(ConfigError, match="have no classes"):
        run_in_memory(small(ByClass(), task="surrogate"))
    world = flame.World(kind="real", workers=1, remote=1, broker="localhost:1")
    refusal = pytest.raises(ConfigError, match="keep their data to themselves")
    with prepare(small(ByClass(), task=Sites()), world) as prepared, refusal:
        _ = prepared.learner
    with prepare(small(ByClass(), task=Small()), world) as prepared:
        assert prepared.learner.facts.labels.sum() == 200


class Hasty(flame.Scheduler):
    def schedule(self, server):
        if server.waiting:
            server.combine(server.waiting)
        server.held = server.online[1:]


def test_who_is_online_in_the_next_round_isnt_known_yet():
    with pytest.raises(ConfigError, match="choose in the next call"):
        run_in_memory(small(Moody(), **SCHEDULED | {"method": Hasty()}))


def test_a_rule_alone_keeps_the_links_of_devices_and_lets_all_be_selected():
    phones = {"task": Tiny(), "hardware": "phones", "delays": {}}
    assert small(Moody(), **phones).wan == small(None, **phones).wan != Wan()
    made = small(Listed(steps=("01", "23")), select="all", buffer_size=2, concurrency=2)
    assert rounds(run_in_memory(made))[:2] == [(1, "01"), (2, "23")]


@pytest.mark.filterwarnings("error::UserWarning")
def test_a_scheduler_takes_clients_per_round_and_keeps_its_name():
    made = flame.Condition(task=Tiny(), method=FirstTwo(), clients_per_round=3, stop={"rounds": 1})
    assert (made.goal, made.name) == (3, "FirstTwo")
    assert flame.Condition.stored(made.model_dump(mode="json")).name == "FirstTwo"
