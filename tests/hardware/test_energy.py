"""The joules of each job and each client, against sums by hand."""

import json

import pytest

import flame
from flame.examples.recipes.batteries import Batteries
from tests.counting.small import GRADIENT, WEIGHT_BYTES, condition, device_file
from tests.figures.reading import drawn

EPOCH_S = 25 * GRADIENT / 1e6
LINK = {"down_mbit": WEIGHT_BYTES * 8e-6, "up_mbit": WEIGHT_BYTES * 4e-6}
"""The model takes a second down, and two up."""
JOBS_J = [2 * 1 + 5 * times * EPOCH_S + 3 * 2 for times in (1, 2, 1, 2)]
ROUND_J = [job + 0.5 * EPOCH_S * (client % 2 == 0) for client, job in enumerate(JOBS_J)]
"""The quick clients also wait for the slow ones."""


@pytest.fixture
def boards(tmp_path):
    return [device_file(tmp_path), device_file(tmp_path, "slow", speed=0.5)]


class KnowsWhatWasSpent(flame.Algorithm):
    def send(self, server, client):
        return server.weights | {"spent": server.joules(client)}

    def fit(self, client):
        client.log(spent=client.received["spent"])
        super().fit(client)


@pytest.mark.slow
def test_jobs_rounds_and_algorithms_have_each_clients_joules(boards, tmp_path):
    run = flame.run(condition(KnowsWhatWasSpent(), hardware=boards, network=LINK), runs=tmp_path)
    close = {"rel": 0.01}  # the message has one more number than the model
    for kind in ("dispatch", "accepted"):
        assert run.frame(kind).sort("id")["joules"].to_list() == pytest.approx(JOBS_J * 2, **close)
    total, by_client = run.frame("agg_round")["joules", "client_joules"].row(0)
    spent = [json.loads(by_client)[f"t{client}"] for client in range(4)]
    assert spent == pytest.approx(ROUND_J, **close)
    assert spent[0] - run.frame("accepted")["joules"][0] == pytest.approx(0.5 * EPOCH_S, **close)
    assert sum(spent) == pytest.approx(total)
    seen = run.frame("trainer_round").filter(version=1).sort("trainer")["metrics"]
    assert [json.loads(each)["spent"] for each in seen] == pytest.approx(spent)


@pytest.mark.slow
def test_a_dropped_job_has_the_joules_that_it_has_spent(boards, tmp_path):
    made = condition(hardware=boards, buffer_size=2, stragglers="drop", stop={"rounds": 1})
    dropped = flame.run(made, runs=tmp_path).frame("straggler")
    assert dropped["joules"].to_list() == pytest.approx([5 * EPOCH_S] * 2)


@pytest.mark.slow
@pytest.mark.parametrize("leaves", [{}, {"t1": 2.5 * EPOCH_S}])
def test_jobs_under_way_have_spent_their_part(leaves, tmp_path):
    boards = [device_file(tmp_path), device_file(tmp_path, "slow", speed=0.3)]
    settings = {"loop": "async", "buffer_size": 1, "population": {"leaves": leaves}}
    run = flame.run(condition(hardware=boards, stop={"rounds": 9}, **settings), runs=tmp_path)
    times, joules = run.curve()["time_s", "joules"]
    at_work_s = [3 * now + min(now, leaves.get("t1", now)) for now in times]
    assert joules.to_list() == pytest.approx([5 * each for each in at_work_s])
    by_client = [*run.frame("agg_round")["client_joules"], *run.frame("run_end")["open_joules"]]
    assert sum(json.loads(each).get("t3", 0) for each in by_client) == pytest.approx(5 * times[-1])


def test_a_client_with_an_empty_battery_is_not_asked_again(tmp_path):
    model, sizes = Batteries(capacity_j=2.5 * 5 * EPOCH_S), {"buffer_size": 1, "concurrency": 1}
    made = condition(
        hardware=device_file(tmp_path), system_model=model, stop={"rounds": 99}, **sizes
    )
    run = flame.run(made, runs=tmp_path)
    assert run.verdict == "STARVED"
    assert sorted(run.frame("dispatch")["trainer"]) == sorted([*made.nodes] * 3)


@pytest.mark.slow
def test_the_figure_shows_how_the_joules_are_spread(boards, tmp_path):
    run = flame.run(condition(hardware=boards, network=LINK), runs=tmp_path)
    figs = {
        "arms": {"mine": {"dirs": [str(run.path)]}},
        "figures": {"spent": {"family": "client_energy"}},
    }
    (tmp_path / "experiments.yaml").write_text("run_sets: {}")
    (tmp_path / "figs.yaml").write_text(json.dumps(figs))
    (line,) = drawn(tmp_path / "figs.yaml", "spent").figure.axes[0].lines
    joules, shares = line.get_data()
    assert [joules[shares <= 0.5].max(), joules.max()] == pytest.approx(
        [2 * j for j in ROUND_J[:2]]
    )
