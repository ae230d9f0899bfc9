"""Bugs that act alike in both worlds fail `flame check`, which names the setting.

Each bug is put into flame's own classes, for one small simulation.
"""

import sys
from dataclasses import replace

import pytest
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.methods.method import Server
from flame.policies import commit, payload, rate, select
from flame.policies.aggregate import DpMean
from flame.policies.select import oort
from flame.policies.server_opt import Sgd
from flame.policies.sizes import VarTracking
from flame.policies.staleness import SameBin
from flame.policies.traits import Trait, declares
from flame.roles import server
from flame.roles.active_policies import ActivePolicies
from flame.roles.cycle import Cycle
from flame.roles.roster import Roster
from flame.store.rundir import RunDir, RunPair
from parity.engine import Options, check
from parity.invariants.laws import check_run
from parity.ladder import Ladder
from parity.rungs import LADDER

pytestmark = pytest.mark.slow

SMALL = {
    "task": {"type": "toy", "features": 4, "samples": 24},
    "clients": 9,
    "buffer_size": 3,
    "concurrency": 5,
    "delays": {"values": [0.1, 0.3, 0.2, 0.7]},
    "eval": {"every": 0},
    "stop": {"cycles": 14},
}
GATE = [
    {"type": "variance", "threshold": 1e-4},
    {"type": "plateau", "patience": 1, "eps": 0.3},
    {"type": "cap", "max": 4},
]
FLUXTUNE = {"baseline": "fluxtune", "commit": GATE}
PACED = FLUXTUNE | {"select": {"pacer_step": 2}, "stop": {"cycles": 40}}
FEDBUFF = {"baseline": "fedbuff"}
ROUNDS = {"baseline": "fedavg", "concurrency": 3}
TRACKING = {"type": "var_tracking", "target": 1, "step": 1, "goal_min": 2, "goal_max": 5}


def first_free(self, view, want, state=None):
    return sorted(view.free)[:want]


def chooses_first_free(self, view, want, state):
    return first_free(self, view, want), state


def scores_but_takes_first_free(self, view, want, choose=ActivePolicies.choose):
    choose(self, view, want)
    return first_free(self, view, want)


def without_rates(self, vectors, rates, shares, aggregate=Server.aggregate):
    return aggregate(self, vectors, [1.0] * len(rates), shares)


def without_shares(self, vectors, rates, shares, aggregate=Server.aggregate):
    return aggregate(self, vectors, rates, [1.0] * len(shares))


def forgets_rate(self, upload, accept=Cycle.accept):
    accept(self, replace(upload, rate=1.0))


def forgets_utility(self, id, cycle, utility, *rest, take=Roster.take):
    return take(self, id, cycle, 1.0, *rest)


def counts_faster(pacer, pacing, nodes, turn, advance=oort.advance_pacer):
    return advance(pacer, pacing, nodes, 2 * turn)


def never_aligns(self, view, weigh=rate.GradAware.weigh):
    weight = weigh(self, view)
    return replace(weight, value=weight.parts["base"])


def never_commits(self, view, state):
    return None, state


def forgets_history(self, view, state, reason=commit.Plateau.reason):
    return reason(self, view, None)


def keeps_history(self, view, state, reason=commit.Plateau.reason):
    return reason(self, replace(view, iteration=1), state)


def half_steps(self, theta, aggregate, view, state, step=Sgd.step):
    return step(self, theta, aggregate / 2, view, state)


BUGS = {
    "weights are always sent again": (
        FLUXTUNE,
        (payload.OncePerVersion, "payload", lambda self, held, shelf: shelf.full()),
        "`payload.down: once_per_version`",
    ),
    "the plateau never commits": (
        FLUXTUNE,
        (commit.Plateau, "reason", never_commits),
        "`commit: plateau`",
    ),
    "the plateau forgets its history": (
        FLUXTUNE,
        (commit.Plateau, "reason", forgets_history),
        "`commit: plateau`",
    ),
    "the plateau looks at the last bin": (
        FLUXTUNE,
        (commit.Plateau, "reason", keeps_history),
        "committed by `plateau`, but no rule of `commit: [variance, plateau, cap]`",
    ),
    "the gate never opens": (
        FLUXTUNE | {"commit": [{"type": "variance", "threshold": 10}, GATE[-1]]},
        (commit.Variance, "reason", never_commits),
        "`commit: variance`",
    ),
    "the cap is ignored": (
        FLUXTUNE | {"commit": [GATE[0], GATE[-1]]},
        (commit.Cap, "reason", never_commits),
        "`commit: cap`",
    ),
    "the rate never arrives": (
        FLUXTUNE,
        (ActivePolicies, "rate", property(lambda self: rate.Constant())),
        "`rate: grad_aware`",
    ),
    "updates are compared with nothing": (
        FLUXTUNE,
        (Cycle, "running", lambda self: None),
        "`rate: grad_aware`",
    ),
    "the alignment is recorded but not multiplied": (
        FLUXTUNE,
        (rate.GradAware, "weigh", never_aligns),
        "`rate: grad_aware`",
    ),
    "the mean ignores the rates": (
        FLUXTUNE,
        (Server, "aggregate", without_rates),
        "`rate: grad_aware` didn't enter the model",
    ),
    "the pool forgets the rates": (FEDBUFF, (Cycle, "accept", forgets_rate), "`rate: fedbuff`"),
    "REFL's weights aren't completed": (
        FEDBUFF | {"rate": "refl"},
        (ActivePolicies, "weigh_cohort", lambda self, cohort: None),
        "`rate: refl`",
    ),
    "the mean ignores the samples": (
        ROUNDS | {"partition": "sizes"},
        (Server, "aggregate", without_shares),
        "and the samples didn't enter the model",
    ),
    "the server takes half steps": (ROUNDS, (Sgd, "step", half_steps), "`server_opt: sgd`"),
    "stale updates are accepted": (
        FEDBUFF | {"staleness": "same_bin"},
        (SameBin, "refusal", lambda *_: None),
        "`staleness: same_bin`",
    ),
    "K never changes": (
        FLUXTUNE | {"sizes": TRACKING},
        (VarTracking, "sample", lambda self, view, state: (view.start, state)),
        "`sizes: var_tracking`",
    ),
    "a change never applies": (
        FEDBUFF | {"changes": [{"cycle": 4, "set": {"rate": "felix"}}]},
        (ActivePolicies, "open", lambda self, cycle: None),
        "cycle 4: the condition has `rate: felix`",
    ),
    "Oort's choice is ignored": (
        FLUXTUNE,
        (ActivePolicies, "choose", scores_but_takes_first_free),
        "`select: async_oort`",
    ),
    "the pacer counts too fast": (
        PACED,
        (oort, "advance_pacer", counts_faster),
        "`pacer_counts: commits`",
    ),
    "slots stay taken until the close": (
        FLUXTUNE,
        (Roster, "vacate", lambda self, row, frees_client: None),
        "`refill: at_arrival_distinct`",
    ),
    "a client doesn't wait for the close": (
        FLUXTUNE,
        (server, "frees_client_at_arrival", lambda condition: True),
        "at most one job at a time",
    ),
    "the pacer never moves": (
        PACED,
        (oort, "advance_pacer", lambda pacer, *_: pacer),
        "`pacer_counts: commits`",
    ),
    "Oort doesn't explore first": (
        FLUXTUNE | {"clients": 20},
        (select.AsyncOort, "_exploiting", lambda self, want, *_: want),
        "`select: async_oort` exploited 1",
    ),
    "Oort never exploits": (
        ROUNDS | {"select": {"type": "oort", "epsilon": 0.3}},
        (select.Oort, "_exploit", lambda *_: []),
        "`select: oort` exploited 0",
    ),
    "Oort doesn't hear the utilities": (
        ROUNDS | {"select": {"type": "oort", "epsilon": 0.3}},
        (Roster, "take", forgets_utility),
        "`select: oort` gave",
    ),
    "uniform draws aren't random": (
        ROUNDS,
        (select.Random, "choose", chooses_first_free),
        "`select: random`",
    ),
    "a lap's cohort isn't random": (
        ROUNDS | {"select": {"type": "random", "every": "round"}},
        (select.Random, "choose", chooses_first_free),
        "`select: random`",
    ),
    "draws ignore the samples": (
        ROUNDS | {"select": {"type": "random", "by": "samples"}, "partition": "sizes"},
        (select.random, "draw_by_samples", lambda view, want, *_: view.free[:want]),
        "`by: samples`",
    ),
    "Poisson cohorts have one size": (
        ROUNDS | {"select": {"type": "poisson", "rate": 0.4}},
        (select.Poisson, "cohort", lambda self, view: first_free(self, view, 3)),
        "`select: poisson`",
    ),
    "REFL lets nobody rest": (
        ROUNDS | {"select": "refl"},
        (select.Refl, "choose", chooses_first_free),
        "`select: refl`",
    ),
}


def simulate(settings, folder, **world):
    run = flame.run(flame.Condition(**SMALL | settings), flame.World(**world), runs=folder)
    assert run.verdict == "COMPLETED", run.reason
    return RunDir(run.path)


def flame_check(run):
    done = CliRunner().invoke(app, ["check", str(run.path)], catch_exceptions=False)
    return done.exit_code, " ".join(done.output.split())


@pytest.mark.warns("weighs them by size again", bug="draws ignore the samples")
@pytest.mark.warns("this isn't the baseline `fedbuff`", bug="REFL's weights aren't completed")
@pytest.mark.parametrize("bug", BUGS)
def test_a_bug_of_both_worlds_fails_and_its_setting_is_named(bug, tmp_path, monkeypatch):
    settings, patch, named = BUGS[bug]
    assert flame_check(simulate(settings, tmp_path))[0] == 0
    monkeypatch.setattr(*patch)
    code, said = flame_check(simulate(settings, tmp_path))
    assert code == 1
    assert named in said


def test_a_change_to_a_rate_that_compares_updates_keeps_the_laws(tmp_path):
    run = simulate(FEDBUFF | {"changes": [{"cycle": 2, "set": {"rate": "refl"}}]}, tmp_path)
    assert flame_check(run)[0] == 0


@declares(Trait.DP_SAFE)
class OwnPrivateMean(DpMean): ...


def test_the_secret_cohorts_of_a_users_private_rule_are_no_fault(tmp_path):
    (secret := tmp_path / "secret").write_bytes(bytes(range(32)))
    private = {"aggregate": OwnPrivateMean(secret_file=str(secret))}
    run = simulate(ROUNDS | private | {"select": {"type": "poisson", "rate": 0.4}}, tmp_path)
    code, said = flame_check(run)
    assert code == 0
    assert "a seed of its own" in said


def test_equal_runs_with_the_same_bug_fail_as_a_pair(tmp_path, monkeypatch):
    monkeypatch.setattr(Server, "aggregate", without_rates)
    run = simulate(FLUXTUNE, tmp_path)
    ladder = Ladder([LADDER.find("required_fields"), LADDER.find("own_condition")])
    report = check(RunPair(run, run), ladder, Options(force=True))
    assert report.verdict == "DIFFERENT"
    assert "`rate: grad_aware` didn't enter the model" in report.of("own_condition").reason


def test_each_optimization_is_shown_to_be_on(tmp_path):
    run = simulate(FLUXTUNE, tmp_path)
    frame, said = run.telemetry.frame, flame_check(run)[1]
    counts = {
        "sent no weights": frame("dispatch").filter(payload="none").height,
        "by `plateau`": frame("agg_round").filter(reason="plateau").height,
        "for their direction": frame("accepted").filter("gated").height,
    }
    for words, count in counts.items():
        assert count > 0
        assert f" {count} {words}" in said


@pytest.mark.parametrize(
    ("settings", "world", "why"),
    [
        (ROUNDS | {"aggregate": "median"}, {}, "`aggregate: median` is no weighted mean"),
        (ROUNDS | {"server_opt": "nesterov"}, {}, "`server_opt: nesterov` isn't checked"),
        (ROUNDS | {"select": "oracle"}, {}, "only the chosen have recorded scores"),
        (FLUXTUNE, {"level": "summary"}, "it needs more than `level: summary` records"),
    ],
)
def test_what_was_not_checked_is_said(settings, world, why, tmp_path):
    code, said = flame_check(simulate(settings, tmp_path, **world))
    assert code == 0
    assert why in said


def test_no_code_of_the_user_is_imported(tmp_path, monkeypatch):
    (tmp_path / "halving.py").write_text(
        "from flame.policies.rate import FedBuff, Weight\n"
        "class Half(FedBuff):\n"
        "    def weigh(self, view):\n"
        "        return Weight(0.5)\n"
    )
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    run = simulate(FEDBUFF | {"changes": [{"cycle": 4, "set": {"rate": "halving:Half"}}]}, "runs")
    sys.modules.pop("halving", None)
    rulings = {ruling.law.name: ruling for ruling in check_run(RunDir(run.path))}
    assert "halving" not in sys.modules
    assert [name for name, ruling in rulings.items() if ruling.holds is False or ruling.broke] == []
    assert "`rate: halving:Half` is your own code" in rulings["rate"].result.note
    assert rulings["merge"].result.n == 14
