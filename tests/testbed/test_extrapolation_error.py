"""A forecast beyond what was measured says so and widens its range, and no other does."""

import json
from io import StringIO
from math import inf

import pytest
from rich.console import Console

import flame
from flame.cli.screens.forecast import show
from flame.config.testbed import Testbed, Work
from flame.store.rundir import RunDir
from flame.testbed.calibration import _as_json, try_on_own_runs
from flame.testbed.extrapolation_error import demand_of, edits, find_gaps, unedited, with_coverage
from flame.testbed.forecast import Forecast, Timing, forecast
from flame.testbed.forecast_report import ForecastRow
from tests.refusals import assert_refused
from tests.testbed.made_up import MODEL, condition

HOSTS = Testbed(
    workers={f"w{n}": {"unit_s": 1 / 3, "down_mbit": MODEL / 1.00001} for n in range(4)},
    work={"unit": "pass", "parameters": 12455},
    slow_start={},
)
"""A round takes 1 s for the download, and 1 s for the eight samples of a client."""


def with_batch(size):
    method = {"type": "local_sgd", "lr": 0.1, "epochs": 1, "batch_size": size}
    return condition(method=method, stop={"cycles": 1})


@pytest.fixture(scope="module")
def measured(tmp_path_factory):
    run = RunDir(flame.run(with_batch(8), runs=tmp_path_factory.mktemp("runs")).path)
    return with_coverage(HOSTS, [run]), demand_of(run, HOSTS.work, 4)


@pytest.fixture
def forecast_on(measured, tmp_path):
    def make(what, edit=lambda values: None):
        values = json.loads(_as_json(measured[0].model_dump()))
        edit(values)
        (tmp_path / "testbed.json").write_text(json.dumps({"testbed": values}))
        return forecast(what, tmp_path / "testbed.json", draws=1)

    return make


def test_what_was_measured_has_no_note_and_a_narrow_range(forecast_on):
    made = forecast_on(with_batch(8))
    assert made.warnings == ()
    assert made.time_s == pytest.approx((2, 2 / 1.03, 2 * 1.03), rel=0.01)


@pytest.mark.slow
def test_the_error_on_its_own_runs_widens_the_range(measured, tmp_path):
    file, slower = tmp_path / "testbed.json", tmp_path / "slower.json"
    file.write_text(_as_json({"testbed": measured[0].model_dump()}))
    values = HOSTS.model_dump() | {"server": {"message_s": 0.11}}  # 2.22 s instead of 2 s
    slower.write_text(json.dumps({"testbed": values}))
    run = flame.run(with_batch(8), flame.World(latency=str(slower)), runs=tmp_path)
    try_on_own_runs([RunDir(run.path)], ["own"], file)
    made = forecast(with_batch(8), file, draws=1)
    assert made.time_s == pytest.approx((2, 2 / 1.11, 2 * 1.11), rel=0.01)
    assert made.time_s.high == pytest.approx(run.virtual_s, rel=1e-3)


def test_the_range_of_an_unmeasured_batch_size_allows_for_a_cost_of_steps_alone(forecast_on):
    made = forecast_on(with_batch(2))
    assert [
        "the batch size is 2, but the testbed was measured with 8" in note for note in made.warnings
    ] == [True]
    assert made.time_s == pytest.approx((2, 2 / 1.06, (1 + 4) * 1.06), rel=0.01)


@pytest.mark.slow
def test_the_range_of_an_edited_file_allows_for_no_gain(forecast_on):
    def quadruple(values):
        for host in values["workers"].values():
            host["down_mbit"] *= 4

    made = forecast_on(with_batch(8), quadruple)
    assert ["edited (w0.down_mbit, w1.down_mbit" in note for note in made.warnings] == [True]
    assert made.time_s == pytest.approx((1.25, 1.25 / 1.06, 2 * 1.06), rel=0.01)


@pytest.mark.slow
def test_a_host_that_was_taken_out_is_named(forecast_on):
    assert "(w3)" in forecast_on(with_batch(8), lambda file: file["workers"].pop("w3")).warnings[0]


def test_slow_start_and_stalls_are_noticed_and_restored(measured):
    values = measured[0].model_dump() | {"slow_start": None}
    values["workers"]["w1"]["up_stall_s"] = 3.0
    edited = Testbed(**values)
    assert edits(edited) == ["w1.up_stall_s", "slow_start"]
    assert unedited(edited) == measured[0]


def test_a_span_in_the_wrong_order_is_refused(forecast_on):
    def reverse(values):
        values["measured"]["batch_size"] = [16, 4]

    assert_refused(lambda: forecast_on(with_batch(8), reverse), "measured.batch_size")


def test_a_larger_batch_may_be_slower_if_devices_were_timed_in_steps(measured):
    testbed, demand = measured
    in_steps = testbed.model_copy(update={"work": Work(unit="step")})
    assert [gap.computing for gap in find_gaps(in_steps, demand._replace(batch_size=32))] == [(4,)]


@pytest.mark.slow
def test_over_selection_keeps_more_workers_busy(tmp_path):
    what = condition(buffer_size=2, concurrency=2, over_select=1.5, stop={"cycles": 1})
    assert demand_of(RunDir(flame.run(what, runs=tmp_path).path), HOSTS.work, 4).busy_workers == 3


def test_a_damaged_copy_of_the_fitted_values_is_refused(forecast_on):
    def damage(values):
        values["measured"]["fitted"]["w0"][0] = -1

    assert_refused(lambda: forecast_on(with_batch(8), damage), "measured.fitted")


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"parameters": 49820}, "transfers follow the size, computing doesn't"),
        ({"parameters": 13000}, None),
        ({"units": 15}, "5 times the work"),
        ({"up_bytes": 12_000}, "uploads have 12 kB (measured: 100)"),
        ({"down_bytes": 400_000}, "downloads have 400 kB (measured: 100)"),
        ({"busy_workers": 5}, "never filled the server's link"),
        ({"busy_workers": 2}, None),
    ],
)
def test_each_gap_has_its_own_note(measured, change, said):
    testbed, demand = measured
    gaps = find_gaps(testbed, demand._replace(**change))
    assert [said in gap.note for gap in gaps] == ([True] if said else [])
    assert all(gap.computing or gap.transfers for gap in gaps)


def test_a_note_names_its_rows_unless_it_applies_to_all():
    draws, text = (Timing("COMPLETED", 9, 10, 5),), StringIO()
    notes = {"a": ("general", "special"), "b": ("general",)}
    rows = [ForecastRow(name, Forecast(condition(), draws, notes[name]), []) for name in notes]
    show(rows, Console(file=text))
    assert text.getvalue().endswith("note: general\nnote: `a`: special\n")


def test_a_limit_on_time_is_certain():
    what, draws = condition(stop={"runtime_s": 10}), (Timing("COMPLETED", 9, 10, 5),)
    made = Forecast(what, draws, (), error=0.25)
    assert (made.time_s, made.target_s) == ((10, 10, 10), (5, 4, 6.25))


def test_a_quicker_testbed_may_reach_a_target_before_the_limit_on_time():
    draws, quicker = (Timing("COMPLETED", 9, 10, inf),), Timing("CONVERGED", 12, 5, 5)
    made = Forecast(condition(stop={"runtime_s": 10}), draws, (), (quicker,), error=0.25)
    assert (made.time_s, made.target_s) == ((10, 4, 10), (inf, 4, inf))
