"""`server.call` and `server.present`: what counts as a round, and how old settings meet them."""

import re

import numpy as np
import pytest
import torch
from typer.testing import CliRunner

import flame
from bench.faults.swarm.conservation import broken_balances
from bench.faults.swarm.values import WATTS
from flame.analysis.participation import basis_of
from flame.cli import app
from flame.config.world import World
from flame.core.progress import Progress
from flame.launch.preflight.estimates.duration import extents
from flame.launch.preflight.estimates.measurements import measure
from flame.launch.results.progress_text import Applies, ProgressState, columns
from flame.policies.aggregate import DpMean
from flame.policies.traits import Trait, declares
from flame.portal.node_records import History
from flame.roles import scheduler_calls
from flame.store.rundir import RunDir
from tests.methods.algorithm.relay import Relay
from tests.methods.algorithm.small import assert_lawful, condition, said, weights

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
slow = pytest.mark.slow
TIMED = {"delays": {"values": [1.0, 2.0, 3.0, 4.0]}, "system_model": {"watts": WATTS}}


RELAY = Relay(steps=1)


def deciding(decide, step=None):
    """Return a scheduler with these functions."""

    class Deciding(flame.Scheduler):
        def schedule(self, server):
            decide(self, server)

        def step(self, server, replies, *arguments):
            return step and step(self, server, replies, *arguments)

    return Deciding(steps=1)


@slow
@pytest.mark.parametrize("optimizer", ["momentum", "adam"])
def test_server_opt_and_schedules_see_only_rounds(optimizer):
    local = {"steps": 2, "lr": 0.3, "lr_schedule": {"type": "step", "every": 1, "gamma": 0.5}}
    settings = {"server_opt": {"type": optimizer, "lr": 0.1}}
    flat = flame.run(condition(flame.Algorithm(**local), **settings))
    relayed = flame.run(condition(Relay(**local), **settings))
    assert (relayed.commits, relayed.cycles) == (3, 17)
    assert relayed.curve()["rounds"].to_list() == [1, 2, 3]
    assert (weights(relayed) - weights(flat)).abs().max() < 1e-5


@slow
def test_server_opt_is_refused_only_if_no_call_reads_the_weights():
    class Forgetful(Relay):
        def start(self, server):
            super().copy_model(server, [])

        def copy_model(self, server, replies):
            pass

    optimizer = {"server_opt": {"type": "sgd", "lr": 0.5}}
    assert "`server_opt: sgd` has no effect" in said(Forgetful(steps=1), **optimizer)[0]
    assert said(RELAY, rounds=1, **optimizer) == []


@slow
@pytest.mark.parametrize(
    ("settings", "rounds", "scored"),
    [
        ({"stop": {"accepts": 5}}, 2, [1, 2]),
        ({"stop": {"runtime_s": 10}}, 2, [1, 2]),
        ({"stop": {"rounds": 4}, "eval": {"every": 2}}, 4, [2, 4]),
        ({"stop": {"rounds": 9, "target": {"at_least": 0.0, "window": 2}}}, 2, [1, 2]),
    ],
)
def test_limits_and_evaluations_see_only_rounds(settings, rounds, scored):
    run = flame.run(condition(RELAY, **TIMED, **settings))
    assert (run.commits, run.curve()["rounds"].to_list()) == (rounds, scored)
    assert run.curve()["time"].to_list() == [4.0 * each for each in scored]


@pytest.mark.slow_except("True-at_arrival")
@pytest.mark.parametrize("refill", ["at_arrival", "at_close"])
@pytest.mark.parametrize("waits", [False, True])
def test_clients_pay_for_waiting_only_with_waits(waits, refill):
    run = flame.run(condition(Relay(steps=1, waits=waits), **TIMED, refill=refill))
    waited_s = 3 + 2 + 1 if waits else 0
    of_round = 10 * WATTS["computing"] + waited_s * WATTS["waiting"]
    assert run.curve()["energy"].to_list() == pytest.approx([of_round * n for n in (1, 2, 3)])
    assert run.frame("job")["waiting_s"].sum() == pytest.approx(3 * waited_s)
    assert [*broken_balances(run)] == []
    assert_lawful(run)


@declares(Trait.DP_SAFE)
class OwnNoise(DpMean):
    pass


@slow
@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ({"changes": [{"cycle": 3, "set": {"server_opt.lr": 0.1}}]}, "`changes` would also count"),
        ({"stop": {"cycles": 12}}, "`stop.cycles` would also count"),
        ({"staleness": "exact"}, "`staleness: exact` would also count"),
        ({"staleness_unit": "cycle"}, "`staleness_unit: cycle` would also count"),
        ({"aggregate": OwnNoise()}, "which `aggregate: dp` doesn't protect"),
        ({"aggregate": "dp"}, "which `aggregate: dp` doesn't protect"),
    ],
)
def test_settings_that_count_cycles_are_refused_before_the_run(settings, named, tmp_path):
    assert named in said(RELAY, **settings)[0]
    assert not [*tmp_path.glob("runs/*/telemetry")]


@slow
def test_a_first_step_after_the_trial_is_refused_too():
    def schedule(self, server):
        for job in server.arrived:
            server.call(self.combine, [job], is_round=server.version < 9)

    assert (
        "`stop.cycles` would also count"
        in said(deciding(schedule), buffer_size=1, stop={"cycles": 12})[-1]
    )


def calling(*arguments, method=lambda self: self.step, jobs=lambda server: []):
    def schedule(self, server):
        if server.waiting:
            server.call(method(self), jobs(server), *arguments)
            server.combine(server.waiting)

    return schedule


def moves_weights(self, server, replies):
    server.weights["0.bias"] += 1


@slow
@pytest.mark.parametrize(
    ("schedule", "step", "text"),
    [
        (calling(), moves_weights, "`step` changes `server.weights`, but its call is no round"),
        (calling(), lambda *_: 1, "`step` of `method: .*` returns a value"),
        (calling(method=lambda self: print), None, "give a method of the scheduler"),
        (calling(method=lambda self: "step"), None, "give a method of the scheduler"),
        (calling(method=lambda self: RELAY.combine), None, "give a method of the scheduler"),
        (calling({1: 2}), None, "got a `dict` as an argument"),
        (calling([torch.ones(1)]), None, "got a `Tensor` as an argument"),
        (calling(jobs=lambda server: [0]), None, "got 0, which isn't in `server.waiting`"),
    ],
)
def test_a_wrong_call_is_refused(schedule, step, text):
    assert re.search(text, said(deciding(schedule, step=step), buffer_size=1)[0])


@slow
def test_arguments_keep_their_types_and_each_call_has_its_own_draws():
    def schedule(self, server):
        if server.waiting:
            for _ in range(2):
                server.call(self.step, [], (np.int64(1), [2.5, None]), "a")
            server.combine(server.waiting)

    def step(self, server, replies, *arguments):
        assert (replies, arguments) == ([], ((1, [2.5, None]), "a"))
        server.state[f"{len(server.state)}"] = torch.rand(())
        server.charge(seconds=0.5, bytes=7)

    run = flame.run(condition(deciding(schedule, step=step), rounds=2, buffer_size=1))
    assert len({float(each) for each in run.server_state().values()}) == 4
    assert run.curve()["server_bytes"].to_list() == [14, 28]
    assert run.frame("agg_round")["server_ns"].sum() == 2e9
    assert_lawful(run)


@slow
@pytest.mark.parametrize(
    ("rule", "is_warned"),
    [
        ({"type": "krum", "attackers": 0}, True),
        ({"type": "trimmed_mean", "trim": 0.34}, True),
        ("median", False),
    ],
)
def test_a_robust_rule_warns_of_too_few_replies(rule, is_warned):
    def schedule(self, server):
        if len(server.waiting) == 2 + server.goal:
            server.call(self.step, server.waiting[:2])
            server.combine(server.waiting)

    def step(self, server, replies):
        server.state = server.mean(replies)

    found = said(deciding(schedule, step=step), buffer_size=3, concurrency=4, aggregate=rule)
    assert [each[:31] for each in found] == ["`step` averages too few replies"] * is_warned


@slow
@pytest.mark.parametrize("exchanges", [30, 50])
def test_a_long_round_starves_only_beyond_its_limit(exchanges, monkeypatch):
    """With these limits, the steps of a round may use 40 replies, and idle calls be 25."""
    for name, value in {"LEAST_CALLS": 5, "STEPS_PER_UPDATE": 40}.items():
        monkeypatch.setattr(scheduler_calls, name, value)

    def schedule(self, server):
        for job in server.arrived:
            server.notes["count"] = server.notes.get("count", 0) + 1
            is_last = server.notes["count"] == exchanges
            server.call(self.combine if is_last else self.step, [job], is_round=is_last)

    method = deciding(schedule)
    run = flame.run(condition(method, rounds=1, buffer_size=1, limits={"max_rejects": 1}))
    assert run.verdict == ("COMPLETED" if exchanges < 40 else "STARVED")
    assert exchanges < 40 or "raise `limits.max_rejects`" in run.reason


@slow
@pytest.mark.parametrize(
    "is_round", [False, pytest.param(True, marks=pytest.mark.warns("never changed"))]
)
def test_calls_without_replies_or_time_end(is_round, monkeypatch):
    monkeypatch.setattr(scheduler_calls, "LEAST_CALLS", 5)

    def schedule(self, server):
        server.call(self.step, [], is_round=is_round)

    settings = {"stop": {"runtime_s": 5}, "limits": {"max_rejects": 1}, "buffer_size": 1}
    run = flame.run(condition(deciding(schedule), **settings))
    assert run.verdict == "STARVED"


@slow
def test_present_follows_joins_and_the_leave_of_a_held_client():
    def schedule(self, server):
        server.held = {1}
        seen = server.notes.setdefault("seen", [])
        if not seen or seen[-1] != server.present:
            seen.append(server.present)
            server.call(self.step, [], server.time_s, server.present)
        if server.waiting:
            server.combine(server.waiting)

    def step(self, server, replies, time_s, present):
        server.state[f"at {time_s}"] = torch.tensor(present)

    population = {"joins": {"t3": 0.5}, "leaves": {"t1": 0.7}}
    method = deciding(schedule, step=step)
    run = flame.run(condition(method, buffer_size=1, concurrency=4, population=population, **TIMED))
    seen = {name: each.tolist() for name, each in run.server_state().items()}
    assert seen == {"at 0.0": [0, 1, 2], "at 0.5": [0, 1, 2, 3], "at 0.7": [0, 2, 3]}


@slow
def test_screens_and_the_portal_count_rounds(tmp_path):
    file = {
        "baselines": {
            "relay": {"method": {"type": f"{Relay.__module__}:Relay", "steps": 1}, "buffer_size": 4}
        },
        "run_sets": {
            "one": {
                "task": "tests.methods.algorithm.small:Small",
                "clients": 4,
                "stop": {"rounds": 3},
                "baselines": ["relay"],
                "seeds": [1],
            }
        },
    }
    (tmp_path / "experiments.yaml").write_text(str(file))
    for command in (["run", "one", "--yes"], ["runs"]):
        shown = CliRunner().invoke(app, command, env={"COLUMNS": "200"}).output
        assert re.search(r"verdict +rounds .*\n(.*\n)?.*COMPLETED +3 ", shown), shown
    history = History(RunDir(next(tmp_path.glob("runs/*_sim")))).load()
    assert [row["version"] for row in history.rows("root")] == [1, 2, 3]
    assert [row["metrics"]["accepts"][0] for row in history.rows("root")] == [4, 4, 4]
    assert [job[1] for job in history.lanes("root")["jobs"]["t0"]] == [0, 1, 2]


def test_the_line_of_progress_counts_rounds():
    given = condition(RELAY)
    state = ProgressState(at=Progress(2, 0, 3, 2, 15))
    assert columns(state, given.stop, Applies.to(given))[0] == "round 2/3"


@slow
def test_the_note_on_a_long_round_counts_rounds():
    slow_once = {"population": {"joins": {"t3": 100}}, "delays": {"values": [1.0]}}
    basis = basis_of(RunDir(flame.run(condition(RELAY, **slow_once)).path))
    assert (basis.updates, basis.long_round.number, basis.long_round.seconds) == (12, 1, 101)
    one_round = flame.run(condition(RELAY, rounds=1, delays={"values": [0.1, 0.1, 0.1, 9]}))
    fedavg = flame.run(condition(flame.Algorithm(steps=1), rounds=1, delays={"values": [9]}))
    assert basis_of(RunDir(one_round.path)) == basis_of(RunDir(fedavg.path))


@slow
def test_the_estimate_has_all_jobs_of_a_round():
    def schedule(self, server):
        for job in server.arrived:
            server.notes["count"] = server.notes.get("count", 0) + 1
            is_last = server.notes["count"] % 20 == 0
            server.call(self.combine if is_last else self.step, [job], is_round=is_last)

    method = deciding(schedule)
    given = condition(method, rounds=7, buffer_size=1, concurrency=4, delays={"values": [1.0]})
    (extent,) = extents(given, measure(given, World()))
    assert (extent.updates, extent.commits, extent.modelled_s) == (140, 7, 35)
