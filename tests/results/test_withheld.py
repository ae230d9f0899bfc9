"""A table shows no number that flame knows to be wrong, or that is of another model."""

import re

import pytest

import flame
from flame.cli.entry import call
from flame.errors import ConfigError
from flame.launch.results.export_command import export_curves
from flame.launch.results.progress_text import Applies
from flame.methods import FedRep
from flame.telemetry.checksums import forget_checksums
from tests.methods.algorithm.small import condition

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


class HeavyLater(flame.Algorithm):
    def fit(self, client):
        passes = 5 if client.version >= 3 else 1
        for x, y in client.batches():
            client.step(sum(client.loss(client.model(x), y) for _ in range(passes)) / passes)


class ThreeEpochs(flame.Algorithm):
    def fit(self, client):
        for x, y in 3 * [*client.batches()]:
            client.step(client.loss(client.model(x), y))


def row_of(run, *metrics, **options):
    return flame.open_runs(run.path).table(metrics=[*metrics], **options).frame.row(0, named=True)


@pytest.mark.warns("counted costs are off")
@pytest.mark.warns("are uncertain")
def test_a_failed_audit_withholds_its_costs():
    run = flame.run(condition(HeavyLater(), 12, hardware="raspberry_pi_5"))
    row = row_of(run, "score", "energy", "time", "traffic")
    assert (row["energy_mean"], row["time_mean"]) == (None, None)
    assert min(row["score_mean"], row["traffic_mean"]) > 0
    assert row_of(run, "time", target=0.0)["time_to_target_mean"] is None
    results = flame.open_runs(run.path)
    for show in (lambda: results.plot(x="time"), lambda: results.table(budget={"energy": 9})):
        with pytest.raises(ConfigError, match="known to be wrong"):
            show()


def test_steps_that_were_not_charged_withhold_the_time():
    with pytest.warns(UserWarning, match="so tables show no time or energy"):
        run = flame.run(condition(ThreeEpochs(), 2))
    assert row_of(run, "time")["time_mean"] is None


@pytest.mark.parametrize(("outage_s", "limit", "is_refused"), [(9, 2, 1), (1, 2, 0), (9, 900, 0)])
def test_outages_under_a_servers_limit_are_refused(outage_s, limit, is_refused, tmp_path):
    (trace := tmp_path / "link").write_text(
        "".join(f"{s} {10 * (s >= outage_s)}\n" for s in range(10))
    )
    asked = condition("fedavg", 1, network={"up_trace": str(trace), "server_up_mbit": limit})
    if is_refused:
        with pytest.raises(ConfigError, match="down for 90 % of the time"):
            flame.run(asked)
    else:
        assert flame.run(asked).verdict == "COMPLETED"


@pytest.mark.parametrize("rows", [None, 20])
def test_the_last_model_is_scored(rows):
    each, sparse = (
        flame.run(condition("fedavg", 5, eval={"every": every, "rows": rows})) for every in (1, 3)
    )
    assert sparse.curve()["rounds"].to_list() == [3, 5]
    assert row_of(sparse, "loss") == pytest.approx(row_of(each, "loss"))


def test_a_kept_run_gets_the_score_that_it_lacks():
    run = flame.run(asked := condition("fedavg", 5, eval={"every": 3}))
    wanted = row_of(run, "loss")
    forget_checksums(run.path)
    (run.path / "final.json").unlink()
    assert row_of(run, "loss") != wanted
    assert flame.run(asked, resume=True).path == run.path
    assert row_of(run, "loss") == wanted


def test_personal_layers_are_scored_only_on_the_clients():
    with pytest.raises(ConfigError, match=r"eval\.held_out"):
        flame.run(condition("fedrep", 2))
    assert flame.run(condition("fedrep", 2, eval={"every": 0})).verdict == "COMPLETED"
    assert row_of(flame.run(condition("ditto", 2)), "score")["score_mean"] > 0
    with pytest.warns(UserWarning, match="without normalisation layers"):
        assert row_of(flame.run(condition("fedbn", 2)), "score")["score_mean"] > 0
    run = flame.run(condition("fedrep", 2, eval={"held_out": 0.2, "validation": 0.2}))
    row = row_of(run, "score", "loss", "held_out")
    assert (row["score_mean"], row["loss_mean"], row["held_out_mean"] > 0) == (None, None, True)
    table = flame.open_runs(run.path).table(metrics=["at_best_validation"])
    assert "held-out accuracy at best validation" in table.markdown()


class WithBody(flame.Algorithm):
    personal_layers = ("bias",)

    def combine(self, server, replies):
        for name, change in server.mean_change(replies).items():
            if not name.endswith(self.personal_layers):
                server.weights[name] += change


def test_an_algorithm_may_have_its_own_member_called_personal_layers():
    assert row_of(flame.run(condition(WithBody(), 2)), "score")["score_mean"] > 0


class MyRep(FedRep):
    pass


def test_a_subclass_with_personal_layers_has_no_score_of_the_server(tmp_path):
    run = flame.run(condition(MyRep(), 2, eval={"held_out": 0.2}))
    assert [*export_curves([run.path], tmp_path / "curves")]
    for place in (run.path, tmp_path / "curves"):
        row = flame.open_runs(place).table(metrics=["score", "held_out"]).frame.row(0, named=True)
        assert (row["score_mean"], row["held_out_mean"] > 0) == (None, True)


def test_no_reader_has_a_score_of_a_server_that_lacks_layers(tmp_path, capsys):
    asked = [condition(name, 2, eval={"held_out": 0.2}) for name in ("fedavg", "fedrep")]
    shared, run = (flame.run(each, runs=tmp_path / "runs") for each in asked)
    results, alone = flame.open_runs(tmp_path / "runs"), flame.open_runs(run)
    for name in ("score", "accuracy", "loss", "peak"):
        assert results.finals()[name].is_null().to_list() == [False, True]
    assert (alone.curves()["score"].count(), alone.curves()["held_out"].count()) == (0, 2)
    assert alone.table(metrics=["loss_drop"]).cells()[1][-1] == "-"
    assert ("accuracy" in shared._repr_html_(), "accuracy" in run._repr_html_()) == (True, False)
    assert [Applies.to(each).scores for each in asked] == [True, False]

    assert len(results.plot().figure.axes[0].get_legend_handles_labels()[1]) == 2
    drawing = results.plot(y="score")
    assert drawing.figure.axes[0].get_legend_handles_labels()[1] == ["FedAvg"]
    assert "FedRep: the server's model has no score" in drawing.caption
    with pytest.raises(ConfigError, match="show `held_out`"):
        alone.plot(y="loss")
    assert call("plot", [str(run.path), "--out", str(tmp_path / "plots")]) == 0
    assert {file.stem for file in (tmp_path / "plots").iterdir()} == {"held_out"}

    capsys.readouterr()
    run.path.rename(run.path.with_name("renamed"))
    assert call("runs", ["--runs", str(tmp_path / "runs")]) == 0
    rows = [line for line in capsys.readouterr().out.splitlines() if "COMPLETED" in line]
    score = f"{results.finals()['score'][0]:.3f}"
    scores = {row.split()[0]: re.findall(r"\b0\.\d{3}\b", row) for row in rows}
    assert scores == {"fedavg": [score], "fedrep": []}


class OnlyPersonal(flame.Algorithm):
    personal = True
    personal_layers = False


class WithLayers(OnlyPersonal):
    personal_layers = True


def test_the_value_of_personal_layers_decides():
    runs = [
        flame.run(condition(method, 2, eval={"held_out": 0.2}))
        for method in (OnlyPersonal(), WithLayers())
    ]
    assert [row_of(run, "score")["score_mean"] is None for run in runs] == [False, True]
