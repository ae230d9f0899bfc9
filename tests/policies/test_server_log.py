"""A server's plug-in records numbers, which curves, tables, figures and gates take."""

import json
from statistics import fmean

import numpy as np
import polars as pl
import pytest

import flame
from flame.analysis.pinned_numbers import figure_numbers
from flame.analysis.saved_curves import curve_text, read_learning
from flame.errors import ConfigError
from flame.launch.pins import why_simulation_fails
from flame.launch.progress_ui import Ui
from flame.launch.resumption.resume_command import resume_run
from flame.methods.compression import Full
from flame.methods.uploads import ANY_MODEL, Uploads
from flame.migrations.curve_files import server_means
from flame.policies.server_log import BUILT_IN, logging_to, means_of
from flame.portal.derived_records import Derivation
from flame.store.curve_file import run_at
from flame.store.rundir import RunDir
from parity.engine import Options
from parity.explainer.difference_search import explain
from parity.mechanism_coverage import unseen_plug_ins
from parity.run_pair import Pair, Run, window_of
from tests.methods.algorithm.small import Small
from tests.policies import logging_plugins as own

NUMBERS = {"Once": "server_spared", "Flat": "server_flat", "Aligned": "server_against"}
REPEATABLE = [*NUMBERS.values(), "server_pool", "server_utility"]


def fluxtune(dead="", **changes):
    settings = {
        "baseline": "fluxtune",
        "task": "toy",
        "clients": 6,
        "buffer_size": 2,
        "concurrency": 4,
        "delays": {"values": [1, 2, 3, 5]},
        "eval": {"rows": 64, "every": 2, "initial": True},
        "stop": {"rounds": 6},
        "payload": {"down": own.Once(works=dead != "Once")},
        "commit": [own.Flat(works=dead != "Flat"), {"type": "cap", "max": 3}],
        "rate": own.Aligned(works=dead != "Aligned"),
    }
    return flame.Condition(**settings | changes)


def scheduled(mistake=""):
    settings = {"clients": 4, "buffer_size": 4, "concurrency": 4, "stop": {"rounds": 3}}
    return flame.Condition(task=Small(), method=own.Logging(mistake=mistake), **settings)


@pytest.fixture(scope="module")
def straight(tmp_path_factory):
    return flame.run(fluxtune(), runs=tmp_path_factory.mktemp("runs"))


def by_row(run, kind):
    records = run.frame(kind).to_dicts()
    return [[each for each in records if each["model_version"] // 2 == row] for row in range(3)]


def test_a_column_is_the_mean_since_the_previous_row_also_in_the_portal(straight):
    means = [fmean(each["utility"] for each in row) for row in by_row(straight, "accepted")]
    assert straight.curve()["server_utility"].to_list() == pytest.approx([None, *means])
    stored = RunDir(straight.path)
    shown = Derivation(stored.condition, 0, waits=False).read(stored.telemetry.lines())
    rows = [each["metrics"] for each in shown if each.get("evaluated") and each["version"]]
    assert [each["eval.server_utility"][0] for each in rows] == pytest.approx(means)


@pytest.mark.slow
def test_a_run_and_its_curve_file_give_the_built_in_columns_on_request(straight, tmp_path):
    expected = [
        (
            len(row) / 2,
            fmean(each["variance"] for each in row if each["committed"]),
            fmean(member["staleness"] for each in row for member in each["cohort"]),
            4,
        )
        for row in by_row(straight, "agg_round")
    ]
    assert not {*BUILT_IN} & {*straight.curve().columns}
    (file := tmp_path / "one.curve.json").write_text(curve_text(RunDir(straight.path)))
    for path in (straight.path, file):
        learned, results = read_learning(run_at(path)), flame.open_runs(path)
        assert learned.curve[REPEATABLE].equals(straight.curve()[REPEATABLE])
        np.testing.assert_allclose(learned.server_columns[1:], expected)
        table = results.table(metrics=[*BUILT_IN, "server_pool"])
        assert table.frame["server_pool_mean"].item() == straight.curve()["server_pool"][-1]
        [note] = (note for note in table.notes if "last value" in note)
        assert note.startswith("`server_pool`")
        line, *_ = results.plot(x="rounds", y="server_cycles").figure.axes[0].lines
        assert [*line.get_ydata()] == [row[0] for row in expected]
    pinned = figure_numbers([straight.path], 0.5, 1)
    assert [pinned[name][0] for name in BUILT_IN] == pytest.approx(expected[-1])


@pytest.mark.slow
@pytest.mark.parametrize("every", [1, 4, 6])
def test_a_table_has_the_means_over_the_run_however_often_it_was_evaluated(every, tmp_path):
    run = flame.run(fluxtune(eval={"rows": 64, "every": every}), runs=tmp_path)
    cycles = run.frame("agg_round").to_dicts()
    expected = [
        len(cycles) / 6,
        fmean(each["variance"] for each in cycles if each["committed"]),
        fmean(member["staleness"] for each in cycles for member in each["cohort"]),
        4,
    ]
    content = json.loads(curve_text(RunDir(run.path)))
    (saved := tmp_path / "new.curve.json").write_text(json.dumps(content))
    del content["results"]["server_means"]
    (by_0_11 := tmp_path / "old.curve.json").write_text(json.dumps(content))
    for path in (run.path, saved, *[by_0_11] * (every != 4)):  # that lacks the last two commits
        table = flame.open_runs(path).table(metrics=[*BUILT_IN]).frame
        assert [table[f"{name}_mean"].item() for name in BUILT_IN] == pytest.approx(expected)


def test_the_rows_of_an_old_curve_are_weighted_by_updates_cycles_and_commits():
    curve = pl.DataFrame({"commits": [0, 1, 4], "uploads": [0, 10, 15]})
    rows = [[None] * 4, [5.0, None, 1.0, 8.0], [1.0, 0.5, 4.0, 4.0]]
    means = server_means(curve, pl.DataFrame(rows, [*BUILT_IN], orient="row"))
    assert [*means.values()] == [8 / 4, 0.5, (10 + 5 * 4) / 15, (5 * 8 + 3 * 4) / 8]


@pytest.mark.slow
def test_an_extended_run_keeps_what_was_logged(straight, tmp_path):
    short = flame.run(fluxtune(stop={"rounds": 3}), runs=tmp_path)
    (short.path / "checkpoint").unlink(missing_ok=True)
    longer = resume_run(short.path, lambda _: Ui(), print, ["stop.rounds=6"]).curve()
    assert longer[REPEATABLE].equals(straight.curve()[REPEATABLE])
    assert longer["server_wall"][1] == short.curve()["server_wall"][1]


@pytest.mark.slow
@pytest.mark.real
def test_a_pair_requires_numbers_and_takes_a_rung_but_compares_no_wall_time(straight, tmp_path):
    gate = {"require": [*NUMBERS.values()], "rungs": [own.sent_once]}
    pair = flame.pair(fluxtune(), runs=tmp_path, wait=False, workers=1, **gate)
    assert pair.verdict == "EQUAL", pair.explain()
    assert {pair.report.of(name).verdict for name in ("sent_once", "replay_identity")} == {"PASS"}
    assert explain(pair.report.pair) is None
    assert "Not seen" not in pair.explain()
    assert pair.real.curve()[REPEATABLE].equals(straight.curve()[REPEATABLE])


@pytest.mark.slow
@pytest.mark.parametrize("dead", NUMBERS)
def test_a_dead_plug_in_is_named_and_fails_the_gate_of_its_number(parity_ladder, dead):
    with pytest.raises(pytest.fail.Exception, match=rf"UNTESTED\): {NUMBERS[dead]}\.$") as failure:
        parity_ladder(fluxtune(dead), real=False, require=NUMBERS.values(), rungs=[own.sent_once])
    assert ("needless downloads" in str(failure.value)) == (dead == "Once")
    passed = parity_ladder(fluxtune(dead), real=False, require=() if dead == "Flat" else "all")
    alone = Pair(*(Run(side, RunDir(passed.path)) for side in ("real", "sim")))
    assert unseen_plug_ins(alone.sim, window_of(alone)) == [f"{own.__name__}:{dead}"]


@pytest.mark.parametrize("rungs", [[len], own.sent_once, [own.sent_once] * 2])
def test_bad_rungs_are_refused_before_a_run(tmp_path, rungs):
    with pytest.raises(ConfigError, match="`rungs`"):
        flame.pair(fluxtune(), runs=tmp_path, rungs=rungs)
    assert not any(tmp_path.iterdir())


@pytest.mark.slow
@pytest.mark.real
def test_an_algorithm_logs_in_send_schedule_and_combine(tmp_path):
    pair = flame.pair(scheduled(), runs=tmp_path, wait=False, workers=1)
    assert (pair.verdict, pair.report.of("replay_identity").verdict) == ("EQUAL", "PASS")
    assert explain(pair.report.pair) is None
    for run in (pair.sim, pair.real):
        logged = run.curve()["server_sent", "server_combined", "server_asked", "server_broken"]
        assert logged.rows() == [(version, version, 1, None) for version in range(3)]
    own_metric = flame.open_runs(pair.sim).table(metrics="server_cycles")
    assert own_metric.frame["server_cycles_mean"].item() == 7


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mistake", "said"),
    [("fit", "client.log"), ("evaluate", "as a metric"), ("server_sent", "is taken")],
)
def test_a_number_that_would_be_lost_is_refused(tmp_path, mistake, said):
    with pytest.raises(ConfigError, match=said):
        flame.run(scheduled(mistake), runs=tmp_path)


@pytest.mark.parametrize("numbers", [{"bytes": 1}, {"cycles": 1}, {"x": "1"}, {"x": np.ones(2)}])
def test_taken_names_and_other_values_than_numbers_are_refused(numbers):
    with pytest.raises(ConfigError, match=r"is taken|single number"):
        flame.log(**numbers)


def test_a_number_that_a_client_logs_while_it_compresses_is_refused():
    class LogsInEncode(Full):
        def encode(self, delta, layout):
            flame.log(size=len(delta))

    with pytest.raises(ConfigError, match="log in `decode`"):
        Uploads(flame.FedAvg(), ANY_MODEL, "bf16", up=LogsInEncode()).pack({"delta": np.ones(256)})


def test_a_misspelt_number_gets_those_that_were_logged(straight):
    said = why_simulation_fails(straight.path, Options(require="server_flta"))
    assert "server_flat" in said.partition("`server_flta` was never logged")[2]


def test_importing_all_names_hides_no_logarithm_and_no_class_of_the_user():
    assert {"log", "Client", "Reply", "Server", "Job", "Table", "tasks"}.isdisjoint(flame.__all__)
    assert {*dir(flame)} - {*flame.__all__} == flame._ONLY_BY_NAME
    for name in ("Client", "Reply", "Server"):
        assert getattr(flame, name).__module__.startswith("flame.methods.algorithm.")


def test_values_that_cancel_count_as_other_than_zero():
    with logging_to(logged := {}):
        for value in (np.True_, np.array([-1.0]), 0):
            flame.log(x=value)
    flame.log(x=5)
    assert (logged, means_of([logged])) == ({"server_x": (0, 3, 2)}, {"server_x": 0})


@pytest.mark.slow
@pytest.mark.real
def test_a_rate_with_state_weighs_by_the_variance_that_a_client_uploads(tmp_path):
    condition = fluxtune(method=own.WithVariance(), rate=own.ByVariance())
    pair = flame.pair(condition, runs=tmp_path, wait=False, workers=1)
    assert pair.verdict == "EQUAL", pair.explain()
    assert f"{own.__name__}:ByVariance" in pair.explain().partition("Not seen to act")[2]
    variances = []
    for client, rate, text in pair.real.frame("accepted")["trainer", "rate", "parts"].rows():
        parts = json.loads(text)
        variances.append(parts["variance"])
        assert client == f"t{parts['client']:g}"
        assert rate == pytest.approx(min(1, fmean(variances) / variances[-1]))
    assert len(condition.rate._seen) == len({*variances})
