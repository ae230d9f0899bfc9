"""No speed-up or bold mark rests only on the default delays, or on rounds of a single update."""

import pytest

import flame
from flame.analysis.tables.notes import NOTES
from flame.methods import LocalSgd

pytestmark = pytest.mark.slow

TARGET = 0.5
BATCHES = [{"baseline": "fedavg", "method": {"batch_size": size}} for size in (4, 32)]
SMALL = {"method.batch_size": 4}


class Empty(LocalSgd):
    pass


@pytest.fixture(autouse=True)
def in_a_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FLAME_CORES", "1")


def study(algorithms, **settings):
    usual = {"task": "toy", "clients": 4, "seeds": [1], "stop": {"rounds": 3}}
    return flame.experiment(algorithms, **usual | settings)


def bold_rows(results, metric, **options):
    lines = results.table(metrics=[metric], bold=True, **options).markdown().splitlines()
    return [line.split()[1] for line in lines if "**" in line]


def speed_up(results, cost, versus):
    table = results.table(TARGET, [cost], versus=versus, speedup=True)
    assert table.frame[f"{cost}_to_target_mean"].null_count() == 0
    return table.frame[f"{cost}_to_target_speedup"].max(), table.notes


def test_a_larger_batch_gains_no_time_from_the_default_delays():
    results = study(BATCHES)
    factor, notes = speed_up(results, "time", SMALL)
    assert factor is None
    assert NOTES["time"] in notes
    assert not bold_rows(results, "time", target=TARGET)
    assert not bold_rows(results, "loss", budget={"time": 0.5})
    assert NOTES["time"] in results.table(TARGET, ["time"], bold=True).notes
    assert speed_up(results, "traffic", SMALL)[0] > 0
    assert bold_rows(results, "loss")
    assert NOTES["time"] not in results.table(bold=True, metrics=["loss"]).notes


@pytest.mark.warns("times the work")
def test_nor_does_that_of_an_own_method():
    assert speed_up(study(["fedavg", Empty(batch_size=32)]), "time", "fedavg")[0] is None


def test_nor_do_more_probes_or_another_kind_of_method():
    probes = {"baseline": "fwdllm", "method": {"perturb": {"type": "mean_of", "probes": 5}}}
    results = study(["fwdllm", probes, "backprop"], stop={"cycles": 3})
    table = results.table(metrics=["loss"], budget={"time": 99}, bold=True)
    assert "**" not in table.markdown()
    assert NOTES["time"] in table.notes


@pytest.mark.warns("times the work", delays={"values": [0.2]})
@pytest.mark.parametrize("delays", [{"values": [0.01], "per_pass": {}}, {"values": [0.2]}])
def test_a_written_model_of_time_gives_a_speed_up(delays):
    factor, notes = speed_up(study(BATCHES, delays=delays), "time", SMALL)
    assert factor > 0
    assert NOTES["time"] not in notes


def test_equal_steps_have_a_speed_up_under_the_default_delays():
    own = {"baseline": "own", "method": Empty(epochs=2)}
    assert speed_up(study(["fedavg", own]), "time", "fedavg")[0] > 0


def test_rounds_of_one_update_compete_only_at_equal_time_or_updates():
    assert len(bold_rows(study(["fedavg", "fedadam", "fedasync"]), "loss")) == 1
    pair = study(["fedavg", "fedasync"])
    assert not bold_rows(pair, "loss")
    assert NOTES["rounds"] in pair.table(bold=True).notes
    assert NOTES["rounds"] in pair.table(columns="task.type").notes
    assert bold_rows(pair, "loss", budget={"time": 0.07})
    only_fedavg_has = pair.where(baseline="fedavg").finals()["score"].item()
    assert not bold_rows(pair, "time", target=only_fedavg_has)
    assert bold_rows(study(["fedavg", "fedasync"], stop={"accepts": 8}, runs="fair"), "loss")
