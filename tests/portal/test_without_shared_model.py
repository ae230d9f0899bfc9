"""The table, the portal and the summary of `flame run` agree on what a run doesn't have."""

import pytest
from typer.testing import CliRunner

import flame
from flame.analysis.tables.paper_table import number_text
from flame.cli import app
from flame.portal.alerts import Alerts
from tests.portal.asking import compared
from tests.portal.failing import Failing
from tests.results.forecasting import Declared


@pytest.mark.slow
def test_a_score_that_a_method_lacks_has_no_costs(tmp_path):
    words = ["run", "local", "--only", "fedavg,fedrep", "--runs", str(tmp_path), "--yes"]
    said = CliRunner().invoke(app, words, env={"FLAME_CORES": "1", "COLUMNS": "200"}).stdout
    results = flame.open_runs(tmp_path)
    _, fedavg, fedrep = results.table(0.5, versus="fedavg", speedup=True).cells()
    assert "-" not in fedavg[-3:]
    assert fedrep[-5:] == ["-"] * 5
    assert results.finals(0.5)["rounds_to_target"].is_null().to_list() == [False, True]
    assert compared(*results.paths).targets(0.5)["rows"][1]["cells"] == ("-",) * 3
    row = next(line.split() for line in said.splitlines() if line.split()[:1] == ["fedrep"])
    assert row[row.index("COMPLETED") + 2] == "-"


@pytest.mark.slow
def test_a_crash_keeps_the_rounds_before_it(tmp_path):
    made = flame.Condition(task=Declared(), method=Failing(), clients=2, stop={"rounds": 5})
    run = flame.run(made, runs=tmp_path)
    assert (run.verdict, run.rounds) == ("CRASH", run.frame("agg_round").height)
    assert run.rounds > 0
    assert run.virtual_s == run.frame("agg_round")["stamp_ns"][-1] / 1e9


def test_a_huge_loss_is_short_and_an_alert_even_if_it_is_the_first():
    assert number_text(1.9e47, 3) == "1.90e+47"
    assert [each.event.name for each in Alerts().evaluated("root", {"loss": 1.9e47})] == ["drift"]
