"""A user's `stop.rule` ends a run at the same round, however that run is made."""

import sys
import warnings
from io import StringIO
from pathlib import Path

import polars as pl
import pytest
import yaml
from rich.console import Console
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.cli.screens.run_progress import Live
from flame.config.stop_rules import StopRules
from flame.errors import ComparisonWarning
from flame.launch.resumption.continuation_rules import stops_later
from flame.policies.stop import Saturation
from flame.policies.traits import Trait, declares
from flame.runtime.storage import checkpoint
from flame.store.provenance import origin_of
from flame.store.rundir import RunDir
from tests.launch.interrupted import cut_short
from tests.refusals import assert_refused

SOURCE = """
import flame


class Patience(flame.Policy):
    evaluations: int = 5

    def reason(self, view):
        best = max(view.evaluations, key=lambda each: each.score)
        if sum(each.round > best.round for each in view.evaluations) >= self.evaluations:
            return f"[b]no gain; 5 cycles of stamp time after round {best.round}"
"""
TOY = {
    "clients": 4,
    "clients_per_round": 2,
    "method": {"type": "fedavg", "lr": 0.5, "steps": 2},
    "eval": {"rows": 64},
}
RULE = "patience_rule:Patience"
SEEN = []


class Watching(flame.Policy):
    answer: object = None
    metric: str = "score"

    def reason(self, view):
        SEEN[:] = [view]
        view.evaluations[-1].metrics[self.metric]
        return self.answer


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("FLAME_CORES", "1")
    Path("patience_rule.py").write_text(SOURCE)
    yield
    sys.modules.pop("patience_rule", None)


def condition(rule=RULE, rounds=40, reads="test", **more):
    stop = {"rounds": rounds, "rule": rule, "rule_reads": reads}
    return flame.Condition(**TOY | {"stop": stop} | more)


def by_hand(scores, patience=5):
    """Return the round after which so many scores in a row have set no record."""
    best, idle = -1, 0
    for round, score in enumerate(scores, 1):
        best, idle = (score, 0) if score > best else (best, idle + 1)
        if idle == patience:
            return round
    raise AssertionError("the scores keep rising")


@pytest.fixture
def last_round():
    """Counted in a run that has no rule."""
    found = by_hand(flame.run(condition(None), runs="plain").curve()["score"])
    assert 6 < found < 40
    return found


def command(*words, exit_code=0):
    done = CliRunner().invoke(app, words, env={"COLUMNS": "200"})
    assert done.exit_code == exit_code, done.output
    return done.output


def write_study(**stop):
    main = {**TOY, "baselines": ["fedavg"], "seeds": [1], "stop": {"rounds": 40} | stop}
    Path("experiments.yaml").write_text(yaml.safe_dump({"run_sets": {"main": main}}))


def study(**stop):
    flame.experiment("fedavg", **TOY, stop={"rounds": 40} | stop, seeds=[1])


def stored(pattern="*"):
    return [RunDir(path) for path in sorted(Path("runs").glob(f"{pattern}_sim"))]


def test_it_ends_a_simulation_well_and_its_text_is_shown_as_it_is(last_round):
    write_study(rule=RULE)
    reason = f"[b]no gain; 5 cycles of stamp time after round {last_round - 5}"
    said = command("run", "main", "--yes")
    assert f"STOPPED_EARLY: {reason}" in said
    assert f"40 rounds or {RULE} ends it" in said
    [run] = stored()
    assert (run.verdict.verdict, run.verdict.reason) == ("STOPPED_EARLY", reason)
    assert run.verdict.commits == last_round
    assert reason in command("runs", "--verdict", "STOPPED_EARLY")
    assert said.count(reason) == 2  # also in the closing table
    assert reason in flame.open_runs("runs")[0]._repr_html_()
    command("check", str(run.path))
    command("replay", str(run.path))


@pytest.mark.slow
@pytest.mark.real
def test_it_ends_a_real_run_at_that_round(last_round):
    pair = flame.pair(condition(), wait=False, workers=1)
    assert pair.verdict == "EQUAL", pair.explain()
    assert (pair.real.verdict, pair.real.commits) == ("STOPPED_EARLY", last_round)


@pytest.mark.slow
@pytest.mark.parametrize("has_checkpoint", [True, False])
def test_a_killed_run_is_resumed_with_its_evaluations(last_round, has_checkpoint):
    world = flame.World(checkpoint=1)
    whole = flame.run(condition(), world, runs="whole")
    steps = checkpoint.Checkpoint.read(whole.path).place.journal.seq
    path = cut_short(condition(), world, Path("runs"), at=steps * (last_round - 2) // last_round)
    progress = checkpoint.Checkpoint.read(path).state.server.cycle.progress
    assert last_round - 5 < progress.model_version < last_round
    if not has_checkpoint:
        (path / checkpoint.NAME).unlink()
    command("resume", str(path))
    assert (RunDir(path).verdict.commits, RunDir(path).verdict.reason) == (last_round, whole.reason)


@pytest.mark.slow
def test_a_sweep_ends_each_point_by_its_own_patience():
    scores = flame.run(condition(None), runs="plain").curve()["score"]
    write_study(rule=RULE)
    with Path("experiments.yaml").open("a") as file:
        file.write("sweeps: {waits: {run_set: main, grid: {stop.rule.evaluations: [2, 5]}}}")
    command("sweep", "waits")
    assert sorted(run.verdict.commits for run in stored()) == [by_hand(scores, n) for n in (2, 5)]


@pytest.mark.slow
@pytest.mark.parametrize("blobs", ["all", "none"])
@pytest.mark.parametrize("short_by", [0, 3])
def test_an_extension_remembers_the_evaluations(last_round, blobs, short_by):
    short = flame.run(condition(rounds=last_round - short_by), flame.World(blobs=blobs))
    assert short.verdict == "COMPLETED"
    Path("patience_rule.py").unlink()  # the run has a copy
    command("resume", str(short.path), "--set", "stop.rounds=40")
    longer = stored()[-1]
    assert (longer.verdict.verdict, longer.verdict.commits) == ("STOPPED_EARLY", last_round)
    refusal = command("resume", str(longer.path), "--set", "stop.rounds=50", exit_code=2)
    assert "so would a longer run" in refusal


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "edit", "then", "is_extended"),
    [
        ({"rule": RULE, "rounds": 4}, False, {"rule": RULE}, True),
        ({"rule": RULE, "rounds": 4}, True, {"rule": RULE}, False),
        ({"rule": RULE}, True, {"rule": RULE}, False),
        ({"rule": RULE}, False, {"rule": RULE, "rounds": 50}, True),
        ({"rounds": 4}, False, {"rule": RULE}, False),
        ({"rule": {"type": RULE, "evaluations": 6}, "rounds": 4}, False, {"rule": RULE}, False),
    ],
)
def test_a_study_extends_a_run_only_under_an_equal_rule(last_round, first, edit, then, is_extended):
    study(**first)
    if edit:
        Path("patience_rule.py").write_text(SOURCE.replace("no gain", "nothing new"))
    study(**then)
    study(**then)  # keeps that run
    _, second = stored()
    assert (second.verdict.verdict, second.verdict.commits) == ("STOPPED_EARLY", last_round)
    assert ("nothing new" in second.verdict.reason) == edit
    assert (origin_of(second).extends is not None) == is_extended


def test_limits_alone_may_differ_in_a_longer_run():
    def longer(short, long):
        return stops_later(StopRules(rounds=3, **short), StopRules(rounds=4, **long))

    rule = {"rule": "saturation"}
    assert longer(rule, {"rule": Saturation()})
    for other in ({}, {"rule": Saturation(patience=3)}, rule | {"rule_reads": "validation"}):
        assert not longer(rule, other)
        assert not longer(other, rule)


@pytest.mark.slow
def test_it_sees_the_curve_without_the_first_and_the_final_evaluation():
    evaluation = {"rows": 64, "every": 2, "seconds": 0.001, "initial": True, "final": True}
    run = flame.run(condition(Watching(), rounds=7, eval=evaluation))
    curve = run.curve().filter(pl.col("rounds").is_in([2, 4, 6]))
    [view] = SEEN
    seen = [
        (each.round, pytest.approx(each.time_s), each.score, each.loss, each.metrics["mcc"])
        for each in view.evaluations
    ]
    assert seen == curve["rounds", "time", "score", "loss", "mcc"].rows()
    assert (run.verdict, view.lower_is_better) == ("COMPLETED", False)


@pytest.mark.slow
def test_it_learns_that_the_score_is_an_error():
    class Erring(flame.FedAvg):
        lower_is_better: bool = True

    flame.run(condition(Watching(), rounds=2, method=Erring(steps=1)))
    assert SEEN[0].lower_is_better


def test_on_validation_rows_it_sees_nothing_of_the_test_set():
    evaluation = {"validation": 0.3}
    curve = flame.run(condition(Watching(), 3, "validation", eval=evaluation)).curve()
    seen = [(each.score, each.metrics["accuracy"], each.loss) for each in SEEN[0].evaluations]
    rows = curve["validation_score", "validation_loss"].rows()
    assert seen == [(score, score, loss) for score, loss in rows[:2]]
    with pytest.raises(KeyError, match="reads `mcc`, but it can see only"):
        SEEN[0].evaluations[0].metrics["mcc"]


def test_a_rule_that_reads_epsilon_is_pointed_to_the_budget():
    flame.run(condition(Watching(), rounds=2))
    [view], pointer = SEEN, "--budget epsilon="
    with pytest.raises(KeyError, match=pointer):
        view.evaluations[0].metrics["epsilon"]
    for seen in (view, view.evaluations[0]):
        with pytest.raises(AttributeError, match=pointer):
            seen.epsilon  # noqa: B018
    stop = {"rounds": 2, "target": {"metric": "epsilon", "at_least": 3}}
    assert_refused(lambda: flame.run(condition(stop=stop)), pointer)


@pytest.mark.slow
def test_a_run_whose_rule_reads_validation_rows_can_go_on():
    short = flame.run(condition(RULE, 3, "validation", eval={"validation": 0.3}))
    command("resume", str(short.path), "--set", "stop.rounds=40")
    longer = flame.open_runs(stored()[-1].path)[0]
    assert longer.commits == by_hand(longer.curve()["validation_score"])


def tuned(method=TOY["method"], **stop):
    settings = TOY | {"eval": {"validation": 0.3}, "stop": {"rounds": 30, "rule": RULE} | stop}
    tune = {"grid": {"method.lr": [0.001, 0.5, 30]}}
    with warnings.catch_warnings(record=True) as said:
        warnings.simplefilter("always", ComparisonWarning)
        flame.experiment("fedavg", **settings | {"method": method}, seeds=[1], tune=tune)
    return stored("*tuning*"), " ".join(str(each.message) for each in said)


@pytest.mark.slow
def test_tuning_runs_end_by_their_validation_scores():
    trials, said = tuned()
    assert len(trials) == 3
    for run in flame.open_runs([trial.path for trial in trials]):
        assert run.commits == by_hand(run.curve()["validation_score"])
    assert "stop.rule" not in said
    assert stored()[-1].condition.stop.rule_reads == "validation"


@pytest.mark.slow
def test_tuning_drops_a_rule_that_it_can_not_move_and_says_so():
    trials, said = tuned({"type": "ditto", "steps": 2}, rule_reads="test")
    assert [(run.condition.stop.rule, run.verdict.commits) for run in trials] == [(None, 30)] * 3
    assert "was tuned without `stop.rule`" in said


def test_a_saturation_that_can_not_act_before_the_limit_is_warned_of():
    """The evaluations of rounds 4 and 6 are the first two that count."""
    rule = Saturation(warm_up=3, patience=2, horizon=1, stall=1)
    with pytest.warns(UserWarning, match="can't act before round 6"):
        assert flame.run(condition(rule, 6, eval={"every": 2})).verdict == "COMPLETED"
    assert flame.run(condition(rule, 7, eval={"every": 2})).commits == 6


def test_what_does_not_fit_a_rule_is_refused():
    class Stateful(flame.Policy):
        def reason(self, view, state): ...

    assert_refused(lambda: condition(Stateful), "can't be called as `reason(view)`")
    assert_refused(lambda: condition(lambda view: None), "a function can't be the stop rule")
    assert_refused(lambda: condition(rounds=None), "nothing ends the run")
    assert_refused(lambda: condition("saturated"), "did you mean `saturation`", "my_module:MyClass")
    assert_refused(lambda: flame.run(condition(reads="validation")), "no validation rows")
    write_study(rule=RULE)
    refusal = command("run", "main", "--set", "eval.every=0", exit_code=2)
    assert "`stop.rule` needs evaluations" in refusal


def test_under_privacy_a_rule_must_declare_that_it_is_safe():
    @declares(Trait.DP_SAFE)
    class Safe(Watching): ...

    private = {"aggregate": {"type": "dp", "norm": 1.0, "noise_multiplier": 1.0}}
    assert_refused(lambda: condition(**private), "`stop.rule: patience_rule:Patience` voids")
    for rule in (Safe(), Saturation(patience=3)):
        assert condition(rule, **private).stop.rule


def test_an_answer_that_is_no_text_is_an_error():
    run = flame.run(condition(Watching(answer=True)))
    assert run.verdict == "CRASH"
    assert "`Watching.reason` returned True; return a text" in run.reason


def test_a_terminal_shows_the_reason_below_the_last_line():
    screen = Console(file=StringIO(), width=100)
    Live(condition().stop, screen).ended(
        "STOPPED_EARLY", "[b]5 cycles; flat; 4 of 4 clients trained"
    )
    assert "\n  [b]5 cycles; flat;" in screen.file.getvalue()
