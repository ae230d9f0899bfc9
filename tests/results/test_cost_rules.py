"""No table averages a measure across both values of `accounting`, if these differ in it."""

import json
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import pytest

import flame
from flame.analysis.cost_rules import CostRule, notes_on_ranking
from flame.analysis.measures import MEASURES
from flame.analysis.opened import open_run
from flame.analysis.saved import curve_text
from flame.launch.pinning import renew_pin, why_pin_fails
from flame.telemetry.accounting import EVERYTHING, changed_measures
from flame.telemetry.curve_file import CurveFile
from flame.telemetry.rundir import RunDir
from tests.results.jobs_by_hand import EveryHalfMinute, Fleet

pytestmark = pytest.mark.slow

SYNC = {"baseline": "fedavg", "goal": 4}
ASYNC = {"baseline": "fedbuff", "goal": 2}
VARYING = {"refill": "at_arrival", "goal": 4, "speed_variation": {"sd": 1}}


def run(runs, accounting="corrected", kind=ASYNC, *, rerun_outdated=False, **more):
    small = {"task": "toy", "trainers": 4, "concurrency": 4, "stop": {"rounds": 4}}
    small["delays"] = {"values": [1, 1.3, 2.2, 3.1]}
    condition = flame.Condition(**small | kind | more, accounting=accounting)
    return flame.run(condition, runs=runs, resume=True, rerun_outdated=rerun_outdated)


@contextmanager
def as_stored_by_0_10():
    """Read the runs that have `legacy` without that setting."""
    settings = RunDir._settings

    def without(run):
        return dict(each for each in settings(run).items() if each != ("accounting", "legacy"))

    with patch.object(RunDir, "_settings", without):
        yield


def saved(done, folder, *, is_old=False):
    content = json.loads(curve_text(RunDir(done)))
    if is_old:
        del content["results"]["cost_rule"], content["condition"]["accounting"]
    (file := folder / f"{Path(done).name}.curve.json").write_text(json.dumps(content))
    return file


def rows(table):
    return table.frame.select("^(baseline|accounting|seeds)$").rows()


@pytest.fixture(scope="module")
def mixed(tmp_path_factory):
    folder = tmp_path_factory.mktemp("runs")
    for kind in (SYNC, ASYNC):
        for seed, accounting in enumerate(("legacy", "legacy", "corrected")):
            run(folder, accounting, kind, seed=seed)
    return flame.open_runs(folder)


PARTED = [("fedavg", "corrected", 3), ("fedbuff", "corrected", 1), ("fedbuff", "legacy", 2)]


def test_unchanged_measures_share_a_row_without_a_note(mixed):
    assert rows(mixed.table()) == [("fedavg", 3), ("fedbuff", 3)]
    plain = mixed.where(baseline="fedavg").table(metrics=["passes", "busy_mean", "engagement_p90"])
    assert rows(plain) == [("fedavg", 3)]
    assert "accounting" not in f"{plain} {mixed.table()} {mixed.plot().caption}"


def test_a_changed_measure_is_shown_apart(mixed):
    table = mixed.table(metrics="passes")
    assert rows(table) == PARTED
    assert "--rerun-outdated" in table.notes[-1]
    assert "FedBuff buffer_size=2 [legacy] n = 2" in mixed.plot("passes").caption
    labelled = mixed.where(baseline="fedbuff").plot("passes", labels={"fedbuff": "B"})
    assert "B n = 1, B [legacy] n = 2" in labelled.caption
    assert "same `accounting` compete" in mixed.table(metrics="passes", columns="task").latex()


def test_only_unchanged_measures_are_compared_across_the_rules(mixed):
    frame = mixed.table(metrics=["score", "passes"], versus="fedbuff").frame
    assert frame["passes_diff"][0] == frame["passes_mean"][0] - frame["passes_mean"][1]
    frame = mixed.table(metrics=["score", "passes"], versus="fedavg").frame
    assert frame["score_diff"].is_null().to_list() == [True, False, False]
    assert frame["passes_diff"].is_null().to_list() == [True, False, True]


def test_old_runs_alone_get_one_note_where_it_matters(mixed):
    old = mixed.where(accounting="legacy")
    assert rows(old.table(metrics="passes")) == [("fedavg", 2), ("fedbuff", 2)]
    [note] = {*old.table(metrics="passes").notes} - {*old.table().notes}
    assert note.startswith("passes: counted as up to release 0.10")


@pytest.mark.parametrize("by_0_10", [False, True])
def test_saved_curves_are_parted_like_their_runs(mixed, tmp_path, by_0_10):
    for path in mixed.paths:
        saved(path, tmp_path, is_old=by_0_10 and RunDir(path).condition.accounting == "legacy")
    assert rows(flame.open_runs(tmp_path).table(metrics="passes")) == PARTED


def test_the_uncut_busy_shares_of_an_old_curve_stand_apart_from_old_folders(tmp_path):
    one, two = (run(tmp_path, "legacy", SYNC, goal=2, stragglers="drop", seed=n) for n in (1, 2))
    results = flame.open_runs([saved(one.path, tmp_path, is_old=True), two])
    assert ("fedavg", "legacy curve", 1) in rows(results.table(metrics="busy_mean"))
    assert rows(results.table(metrics="passes")) == [("fedavg", 2)]


def test_each_rule_has_its_own_best_arm(tmp_path):
    for accounting, epochs in (("legacy", 1), ("legacy", 2), ("corrected", 3)):
        run(tmp_path, accounting, method={"epochs": epochs})
    results = flame.open_runs(tmp_path)
    assert results.best("passes").finals()["method.epochs"].to_list() == [1, 3]
    assert len(results.best("traffic")) == 1


def test_a_ranking_across_the_rules_has_a_note(mixed):
    old, _, new = (open_run(RunDir(path)) for path in mixed.where(baseline="fedbuff").paths)
    assert new.cost_rule == CostRule(ignores_joules=True)
    [note] = notes_on_ranking([[old, new], [old]], ["passes"])
    assert "may decide a close contest; `--rerun-outdated`" in note
    assert not notes_on_ranking([[old], [new]], ["score"])
    assert not notes_on_ranking([[old], [old]], ["passes"])


@pytest.mark.warns("on the edge of its grid")
@pytest.mark.warns("chosen on the test set")
@pytest.mark.warns("only one has `accounting: legacy`")
def test_a_point_that_is_added_to_an_old_grid_can_win(tmp_path):
    def tuned(rates, **more):
        small = {"task": "toy", "trainers": 4, "concurrency": 4, "goal": 2, "stop": {"rounds": 4}}
        small |= {"speed_variation": {"sd": 0.3}, "tune": {"grid": {"method.lr": rates}}}
        return flame.experiment(["fedbuff"], seeds=[1], runs=tmp_path, **small, **more)

    tuned([1e-5, 1e-4], accounting="legacy")
    with as_stored_by_0_10(), pytest.warns(match="may decide a close contest"):
        assert tuned([1e-5, 1e-4, 0.1]).finals()["method.lr"].to_list() == [0.1]


@pytest.mark.parametrize("order", [("legacy", "corrected"), ("corrected", "legacy")])
def test_both_rules_can_be_asked_for_in_one_folder(tmp_path, order):
    paths = [run(tmp_path, accounting).path for accounting in order * 2]
    assert paths[0] == paths[2] != paths[1] == paths[3]
    table = flame.open_runs(tmp_path).table(metrics="passes", versus={"accounting": "legacy"})
    assert table.frame["passes_diff"][0] > 0
    assert not any("left out" in note for note in table.notes)
    assert len({run(tmp_path, accounting, SYNC).path for accounting in order}) == 1


class ReadsJoules(EveryHalfMinute):
    def schedule(self, server):
        server.joules(0)
        super().schedule(server)


@pytest.mark.parametrize(("method", "of_scores"), [(EveryHalfMinute, 1), (ReadsJoules, 2)])
def test_a_schedulers_scores_share_a_row_unless_it_reads_joules(tmp_path, method, of_scores):
    for seed, accounting in enumerate(("legacy", "corrected")):
        fleet = Fleet({"seed": seed, "accounting": accounting}, method)
        flame.run(fleet.condition(tmp_path), runs=tmp_path / "runs")
    results = flame.open_runs(tmp_path / "runs")
    assert [len(rows(results.table(metrics=each))) for each in ("score", "energy")] == [
        of_scores,
        2,
    ]
    assert ("decides by the clients' joules" in str(results.table())) == (method is ReadsJoules)
    old = results.where(accounting="legacy")
    assert "accounting" not in str(old.table())
    assert old.table(metrics=["score", "energy"]).notes[-1].startswith("energy: counted as")


@pytest.mark.parametrize(
    ("method", "other", "of_scores", "is_doubted"),
    [
        (EveryHalfMinute, EveryHalfMinute, [2], False),
        (ReadsJoules, ReadsJoules, [1, 1], False),
        (ReadsJoules, EveryHalfMinute, [1, 1], True),
    ],
)
def test_new_seeds_tell_whether_an_old_curve_has_read_joules(
    tmp_path, method, other, of_scores, is_doubted
):
    fleets = Fleet({"seed": 0, "accounting": "legacy"}, method), Fleet({"seed": 1}, other)
    old, new = (flame.run(each.condition(tmp_path), runs=tmp_path / "runs") for each in fleets)
    results = flame.open_runs([saved(old.path, tmp_path, is_old=True), saved(new.path, tmp_path)])
    table = results.table(metrics="score")
    assert table.frame["seeds"].to_list() == of_scores
    assert ("accounting" in table.frame) == (method is other is ReadsJoules)
    assert any("all their results may differ" in note for note in table.notes) == is_doubted
    assert "all their results" not in str(results.table(metrics="energy")) or is_doubted


class InTurn(flame.Policy):
    def choose(self, view, want, state):
        return sorted(sorted(view.free, key=lambda c: (view.nodes[c].count, c))[:want]), state

    def scores(self, state):
        return None


def test_an_own_selector_parts_only_the_joules_and_gets_a_note(tmp_path):
    watts = {"computing": 3, "sending": 2, "receiving": 1, "waiting": 0.5}
    own = {"select": InTurn(), "system_model": flame.SystemModel(watts=watts), "goal": 2}
    own |= {"availability": {"trace": "syn_20"}, "awareness": "oracular", "concurrency": 2}
    for seed, accounting in enumerate(("legacy", "legacy", "corrected")):
        run(tmp_path, accounting, SYNC, seed=seed, **own)
    results = flame.open_runs(tmp_path)
    assert rows(table := results.table()) == [("fedavg", 3)]
    assert "all their results may differ; `--rerun-outdated`" in table.notes[-1]
    assert results.table(metrics="energy").frame["seeds"].to_list() == [1, 2]
    assert "accounting" not in str(results.where(accounting="legacy").table())


def test_a_stored_run_is_kept_until_it_is_rerun(tmp_path):
    old = run(tmp_path, "legacy")
    with as_stored_by_0_10():
        with pytest.warns(match="only one has `accounting: legacy`"):
            assert run(tmp_path).path == old.path
        assert run(tmp_path, rerun_outdated=True).path != old.path
        assert "accounting" not in str(flame.open_runs(tmp_path).table(metrics="passes"))


@pytest.mark.parametrize(
    "settings",
    [
        {"refill": "at_arrival_distinct"},
        {"population": {"leaves": {"t3": 0.5}}},
        VARYING,
        SYNC | {"faults": {"crashes": [{"who": "t3", "at_s": 0.5, "for_s": 1}]}},
        SYNC | {"goal": 2, "concurrency": 2, "select": "power_of_choice"},
    ],
)
def test_whatever_differs_is_known_to(tmp_path, settings):
    paths = [run(tmp_path / name, name, **settings).path for name in ("legacy", "corrected")]
    old, new = (open_run(RunDir(path)) for path in paths)
    modelled = {*old.curve.columns, *MEASURES} - {"wall_s", "compute_s", "loss_drop_per_compute_h"}
    differing = {name for name in modelled if old.final(name) != new.final(name)}
    assert differing
    for stored in (*map(RunDir, paths), CurveFile(saved(paths[0], tmp_path, is_old=True))):
        expected = {EVERYTHING} if "time_s" in differing else differing
        assert expected <= changed_measures(stored)


def test_a_pin_names_the_setting_if_that_may_be_the_cause(tmp_path):
    renew_pin(pin := tmp_path / "old.pin", run(tmp_path, "legacy", **VARYING).path)
    assert "`accounting: legacy`" in why_pin_fails(pin, run(tmp_path, **VARYING).path, 1e-4)
    assert "accounting" not in why_pin_fails(pin, run(tmp_path, seed=2).path, 1e-4)
