"""Schedulers against SimPy, in both worlds and across a resume; and what they may not do."""

import re
from collections import defaultdict

import numpy as np
import polars as pl
import pytest
import torch

import flame
from flame.errors import ConfigError
from flame.examples.algorithms.fedat import FedAt
from flame.examples.algorithms.fedcompass import FedCompass
from flame.examples.algorithms.papaya import Papaya
from flame.examples.algorithms.timelyfl import TimelyFl
from flame.launch.run import resume
from flame.store.rundir import RunDir
from parity.derived.round_rules import wrong_cohorts
from parity.run_pair import Run
from tests.launch.interrupted import cut_short
from tests.methods.algorithm import in_simpy
from tests.methods.algorithm.in_simpy import LR, SIZES, STEP_S, condition
from tests.methods.algorithm.small import assert_lawful, digests

pytestmark = pytest.mark.filterwarnings("error::UserWarning:flame")
LOCAL, SD = {"lr": LR, "batch_size": 100}, 0.3
EXAMPLES = {
    "fedcompass": condition(FedCompass(least=2, steps=8, **LOCAL), 16, SD),
    "timelyfl": condition(TimelyFl(steps=2, **LOCAL), 6, SD, concurrency=5, buffer_size=3),
    "fedat": condition(FedAt(tiers=2, per_tier=2, steps=2, **LOCAL), 10, SD),
    "papaya": condition(
        Papaya(max_staleness=2, steps=2, **LOCAL), 12, SD, buffer_size=2, rate="fedbuff"
    ),
}


def cohorts_of(run):
    jobs = run.frame("dispatch").group_by("stamp_ns", maintain_order=True).agg("trainer")
    return [[int(name[1:]) for name in names] for names in jobs["trainer"]]


def in_simpy_like(name, run, rounds, sd):
    if name == "fedcompass":
        return in_simpy.fedcompass(rounds, sd, least=2, most=8, slack=1.2)
    if name == "papaya":
        return in_simpy.papaya(rounds, sd, steps=2, goal=2, most=2)
    if name == "timelyfl":
        return in_simpy.timelyfl(rounds, sd, steps=2, kth=3, cohorts=cohorts_of(run))
    tiers, draws = [[0, 1, 2], [3, 4, 5]], defaultdict(list)
    for cohort in cohorts_of(run):
        for number, members in enumerate(tiers):
            if drawn := [client for client in cohort if client in members]:
                assert len(drawn) == 2
                draws[number].append(drawn)
    return in_simpy.fedat(rounds, sd, steps=2, tiers=tiers, pull=0.4, draws=draws)


MUST_HAPPEN = {
    "fedcompass": ["late", "closed by timer", "groups of several"],
    "timelyfl": ["more work", "partial", "cancelled"],
    "fedat": [],
    "papaya": ["cancelled"],
}


@pytest.mark.slow_except(
    "fedcompass-constant speeds", "timelyfl-varying speeds", "fedat-constant speeds"
)
@pytest.mark.parametrize("sd", [SD, None], ids=["varying speeds", "constant speeds"])
@pytest.mark.parametrize("name", EXAMPLES)
def test_times_and_models_are_those_of_simpy(name, sd):
    chosen = EXAMPLES[name] if sd else EXAMPLES[name].model_copy(update={"speed_variation": None})
    run = flame.run(chosen)
    assert run.verdict == "COMPLETED", run.reason
    world = in_simpy_like(name, run, chosen.stop.rounds, sd)
    late_ns = run.frame("agg_round")["stamp_ns"].to_numpy() - [at for at, _ in world.models]
    weights = zip(run.model().parameters(), world.weights, strict=True)
    gap = max(float((ours.detach() - theirs).abs().max()) for ours, theirs in weights)
    print(f"{name}: {np.abs(late_ns).max()} ns, {gap:.0e}, {dict(world.events)}")
    assert np.abs(late_ns).max() <= 10
    assert gap < 1e-14
    if sd:
        assert all(world.events[what] for what in MUST_HAPPEN[name])
        assert_lawful(run)


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("name", EXAMPLES)
def test_a_pair_is_exact(name):
    pair = flame.pair(EXAMPLES[name], workers=1, wait=False)
    assert pair.verdict == "EQUAL", pair.explain()
    assert digests(pair.real) == digests(pair.sim)
    assert_lawful(pair.real)


@pytest.mark.slow
@pytest.mark.parametrize("name", EXAMPLES)
def test_a_resume_is_exact(name, tmp_path):
    chosen, world = EXAMPLES[name], flame.World(checkpoint=1)
    whole = flame.run(chosen)
    resumed = resume(cut_short(chosen, world, tmp_path, 45), chosen, world)
    assert digests(resumed) == digests(whole)
    decisions = ("stamp_ns", "held", "released", "wakes_ns", "combined")
    assert resumed.frame("scheduled")[decisions].equals(whole.frame("scheduled")[decisions])


@pytest.mark.slow
def test_a_cancelled_client_stops_and_sends_nothing():
    run = flame.run(EXAMPLES["papaya"])
    cancelled = run.frame("straggler").join(run.frame("dispatch"), on="id", suffix="_sent")
    assert cancelled["why"].unique().to_list() == ["cancelled"]
    assert (cancelled["stamp_ns"] < cancelled["due_ns"]).all()
    assert not set(cancelled["id"]) & set(run.frame("task_send")["id"])
    assert run.frame("accepted")["staleness"].max() == 2


UNSTEADY = {
    "availability": {"trace": "syn_50", "time_scale": 3000},
    "awareness": "notified",
    "population": {"joins": {"t1": 0.1}, "leaves": {"t2": 0.3}},
}


@pytest.mark.slow
@pytest.mark.parametrize("name", EXAMPLES)
def test_the_laws_hold_while_clients_come_and_go(name):
    given = {field: getattr(EXAMPLES[name], field) for field in EXAMPLES[name].model_fields_set}
    chosen = flame.Condition(**given | UNSTEADY)
    run = flame.run(chosen)
    assert run.verdict == "COMPLETED", run.reason
    assert_lawful(run)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("column", "value", "named"),
    [
        ("released", pl.col("released").list.head(0), "while `schedule` held it back"),
        ("combined", pl.col("combined").list.head(1), "but `schedule` combined"),
        ("waiting", pl.col("waiting") + 1, "updates waited"),
    ],
)
def test_a_run_that_ignores_a_decision_breaks_a_law(column, value, named, monkeypatch):
    run, frame = Run("sim", RunDir(flame.run(EXAMPLES["fedat"]).path)), Run.frame

    def altered(self, kind, *columns):
        found = frame(self, kind, *columns)
        is_there = kind == "scheduled" and column in found.columns
        return found.with_columns(value.alias(column)) if is_there else found

    monkeypatch.setattr(Run, "frame", altered)
    assert named in " ".join(wrong_cohorts(run))


class Predicts(flame.Algorithm):
    """Each message has what `server.cost` says of it."""

    is_whole: bool

    def send(self, server, client):
        part = server.weights if self.is_whole else {"4.bias": server.weights["4.bias"]}
        message = flame.Message(part | {"cost": np.float64(0)}, steps=client + 1, work=0.5)
        message.tensors["cost"] = np.float64(server.cost(client, message).total_s)
        profile = server.profile(client)
        assert (profile.samples, profile.steps, profile.up_mbit) == (SIZES[client], 3, 0.5)
        assert profile.step_s == pytest.approx(STEP_S[client])
        assert server.cohort == tuple(range(6))
        return message

    def fit(self, client):
        trained = super().fit(client)
        return {name: trained.get(name, each) for name, each in client.received.items()}

    def combine(self, server, replies):
        super().combine(server, replies)
        for reply in replies:
            assert (reply.duration_s, reply.steps) == (reply["cost"].item(), reply.client + 1)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_whole", "payload"),
    [(True, {}), (True, {"up": "int8"}), (True, {"wire_dtype": "bf16"}), (False, {})],
)
def test_a_message_takes_what_it_is_said_to_cost(is_whole, payload):
    method = Predicts(is_whole=is_whole, steps=3, **LOCAL)
    run = flame.run(condition(method, 1, buffer_size=6, concurrency=6, payload=payload))
    assert run.verdict == "COMPLETED", run.reason


class Wrong(flame.Scheduler):
    how: str

    def schedule(self, server):
        match self.how:
            case "delay":
                server.wake(0.02)
            case "idle":
                server.cancel(server.arrived[0].client) if server.arrived else None
            case "working":
                server.combine(server.working) if server.working else None
            case "stranger":
                server.held.add(6)
            case "set":
                server.notes["seen"] = {1, 2}
            case "state":
                server.state["count"] = torch.ones(())
            case "returns":
                return [1]
            case "global draw":
                torch.rand(1)
            case "holds all":
                server.held = range(6)
            case "ticks":
                server.held = range(6)
                server.wake(server.time_s + 1)
                return None
        if server.waiting:
            server.combine(server.waiting)
        return None


@pytest.mark.parametrize(
    ("how", "settings", "named"),
    [
        ("delay", {}, r"(?s)`schedule` .* `server.time_s \+ 5`.*server.wake\(0.02\)"),
        ("idle", {}, "client 0, which isn't working"),
        ("working", {}, "isn't in `server.waiting`"),
        ("stranger", {}, "6 isn't the number of a client"),
        ("set", {}, "`server.notes` has a `set`"),
        ("state", {}, "`schedule` changes `server.state`"),
        ("returns", {}, "returns a value"),
        ("global draw", {}, "`schedule` .* draws from a global generator"),
        ("none", {"loop": "sync", "deadline_s": 1}, "`deadline_s` decides how a round ends"),
        ("none", {"aggregate": "dp"}, "`aggregate: dp` doesn't protect"),
    ],
)
def test_a_mistake_is_refused(how, settings, named):
    with pytest.raises(ConfigError, match=named):
        flame.run(condition(Wrong(how=how, **LOCAL), 8, **settings))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("how", "named"),
    [("holds all", "held back by `schedule`"), ("ticks", "was called 1[0-9]+ times")],
)
def test_a_scheduler_that_never_combines_starves_the_run(how, named, monkeypatch):
    monkeypatch.setattr("flame.roles.scheduler_calls.LEAST_CALLS", 0)
    run = flame.run(condition(Wrong(how=how, **LOCAL), 2, limits={"max_rejects": 5}))
    assert run.verdict == "STARVED"
    assert re.search(named, run.reason)


class NoScheduler(flame.Algorithm):
    def schedule(self, server):
        server.combine(server.waiting)


@pytest.mark.slow
def test_what_has_no_effect_is_named():
    with pytest.warns(UserWarning, match="`buffer_size: 2` has had no effect"):
        flame.run(condition(Wrong(how="none"), 1, buffer_size=2, concurrency=2))
    with pytest.raises(ConfigError, match=r"from `flame\.Scheduler`"):
        flame.run(condition(NoScheduler(), 1, buffer_size=2, concurrency=2))
