"""A table shows no number that flame knows to be wrong, or that is of another model."""

import pytest

import flame
from flame.errors import ConfigError
from flame.launch.results.export_command import export_curves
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
