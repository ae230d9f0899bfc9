"""A system model's `job.down_bytes`, `job.up_bytes` and `job.server_s`, against counts by hand."""

import numpy as np
import pytest

import flame
from bench.faults.swarm.conservation import broken_balances
from bench.faults.swarm.values import WATTS
from flame.config.fleet.system_model import PlannedJob
from flame.errors import ConfigError
from tests.methods.algorithm.relay import Relay
from tests.methods.algorithm.small import assert_lawful, condition, said

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
slow = pytest.mark.slow
MODEL_BYTES = 4 * (8 * 16 + 16 + 16 * 4 + 4)
LINKS = {"down_mbit": 8, "up_mbit": 0.8}


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


class Scaled(flame.SystemModel):
    watts: dict = WATTS
    down: float = 1
    up: float = 1
    server_s: tuple[float, ...] = (0,)

    def apply(self, jobs):
        for job in jobs:
            job.down_bytes *= self.down
            job.up_bytes *= self.up
            if not job.is_question:
                job.server_s = self.server_s[job.client % len(self.server_s)]


def fedavg(model, **settings):
    usual = {"baseline": "fedavg", "delays": {"values": [1.0]}, "network": LINKS}
    return condition({"steps": 1}, system_model=model, **usual | settings)


def assert_balanced(run):
    assert [*broken_balances(run)] == []
    assert_lawful(run)


def test_a_user_can_build_a_job_with_the_fields_of_release_0_12():
    rng = np.random.default_rng(0)
    job = PlannedJob(0, 0, 1, 0, 0.0, 100, 200, 1, False, {}, rng, {}, {}, lambda _: 0.0, 1.0, None)
    Scaled(up=3).apply([job])
    assert (job.down_bytes, job.up_bytes) == (100, 600)


@slow
@pytest.mark.parametrize(("down", "up"), [(34, 100), (0.25, 0.5), (0, 0), (1, 3)])
def test_time_joules_and_traffic_follow_the_sizes(down, up):
    run = flame.run(fedavg(Scaled(down=down, up=up, server_s=(0.1,))))
    got, sent = down * MODEL_BYTES, up * MODEL_BYTES
    seconds = {"receiving": got / 1e6, "computing": 1, "sending": sent / 1e5, "waiting": 0.4}
    last = run.curve().row(-1, named=True)
    assert last["time"] == pytest.approx(3 * sum(seconds.values()))
    assert last["energy"] == pytest.approx(12 * sum(WATTS[k] * s for k, s in seconds.items()))
    assert (last["downlink"], last["uplink"]) == (12 * got, 12 * sent)
    messages = run.frame("comm")
    assert messages["message_bytes"].is_between(MODEL_BYTES, MODEL_BYTES + 500).all()
    headers = messages["message_bytes"].sum() - 24 * MODEL_BYTES
    assert last["traffic"] == 12 * (got + sent) + headers
    assert_balanced(run)


@slow
def test_a_runs_time_has_the_servers_seconds_of_an_unscored_last_round():
    run = flame.run(fedavg(Scaled(server_s=(0.1,)), network={}, eval={"every": 2}))
    assert run.virtual_s == pytest.approx(3 * (1 + 4 * 0.1))


@slow
def test_the_servers_link_follows_the_sizes():
    run = flame.run(fedavg(Scaled(up=100), network={"server_up_mbit": 0.8}))
    assert run.curve()["time"][0] == pytest.approx(1 + 4 * 100 * MODEL_BYTES / 1e5)


@slow
def test_a_dropped_upload_counts_in_part():
    times = {"delays": {"values": [1.0, 1.0, 1.0, 1.424]}, "buffer_size": 3, "concurrency": 4}
    run = flame.run(fedavg(Scaled(up=100), rounds=1, stragglers="drop", **times))
    assert run.curve()["uplink"][0] == 3.5 * 100 * MODEL_BYTES


@slow
@pytest.mark.parametrize("factor", [0.25, 34])
def test_a_model_that_came_with_a_question_counts_once(factor):
    select = {"type": "power_of_choice", "candidates": 4}
    run = flame.run(fedavg(Scaled(down=factor, up=factor), select=select, buffer_size=2))
    assert run.curve()["downlink"][-1] == 12 * factor * MODEL_BYTES
    assert set(run.frame("job")["downlink"]) == {0, factor * MODEL_BYTES}
    assert_balanced(run)


@slow
def test_a_model_that_the_client_has_stays_free():
    run = flame.run(
        fedavg(Scaled(down=34), baseline="fedbuff", buffer_size=4, delays={"values": [1, 9]})
    )
    assert set(run.frame("job")["downlink"]) == {0, 34 * MODEL_BYTES}


class Coded(flame.Algorithm):
    def fit(self, client):
        return flame.Message(super().fit(client), coded_bytes=100)


class Declared(Coded):
    def send(self, server, client):
        return flame.Message(server.weights, reply_bytes=100)


@slow
@pytest.mark.parametrize("factor", [0.25, 34])
def test_a_reply_of_another_size_than_planned_counts_as_set_and_warns(factor):
    with pytest.warns(UserWarning, match="12 replies had another size than planned"):
        run = flame.run(condition(Coded(steps=1), system_model=Scaled(up=factor)))
    assert run.curve()["uplink"][-1] == 12 * factor * MODEL_BYTES
    run = flame.run(condition(Declared(steps=1), system_model=Scaled(up=factor)))
    assert run.curve()["uplink"][-1] == 12 * factor * 100


@slow
def test_writing_the_same_size_back_changes_nothing():
    last = flame.run(condition(Coded(steps=1), system_model=Scaled())).curve().row(-1, named=True)
    assert last["uplink"] == 12 * 100
    assert 12 * 100 < last["up_bytes"] < 12 * MODEL_BYTES  # with headers


@slow
def test_server_seconds_add_to_those_that_an_algorithm_charges():
    class Charging(flame.Algorithm):
        def combine(self, server, replies):
            super().combine(server, replies)
            server.charge(seconds=2)

    model, delays = Scaled(server_s=(0.1, 0.4)), {"values": [1.0]}
    run = flame.run(condition(Charging(steps=1), system_model=model, delays=delays))
    assert run.curve()["time"].to_list() == pytest.approx([4, 8, 12])
    assert_balanced(run)


@slow
def test_a_reply_without_server_seconds_waits_for_the_server_too():
    settings = {
        "baseline": "fedbuff",
        "buffer_size": 1,
        "concurrency": 4,
        "network": {},
        "rounds": 4,
    }
    delays = {"values": [1.0, 1.1, 1.2, 1.3]}
    run = flame.run(fedavg(Scaled(server_s=(5, 0, 1, 0)), delays=delays, **settings))
    assert run.curve()["time"].to_list() == pytest.approx([6, 6, 7, 7])
    assert_balanced(run)


@slow
def test_a_busy_server_begins_no_round_after_the_limit():
    settings = {"baseline": "fedbuff", "buffer_size": 1, "concurrency": 4, "stop": {"runtime_s": 8}}
    run = flame.run(fedavg(Scaled(server_s=(5,)), network={}, **settings))
    assert run.curve()["time"].to_list() == [6, 11]


@slow
def test_server_seconds_warn_where_they_mislead():
    (warning,) = said(Relay(steps=1), system_model=Scaled(server_s=(0.1,)))
    assert "has stopped all clients in calls that are no rounds" in warning
    order = {"commit_order": "arrival", "pacing": "relative"}
    with pytest.warns(UserWarning, match="`job.server_s` aren't waited for"):
        flame.run(fedavg(Scaled(server_s=(0.1,)), **order))


@slow
@pytest.mark.parametrize("name", ["down_bytes", "up_bytes", "server_s"])
@pytest.mark.parametrize("value", [-1, float("nan"), float("inf"), None, "much"])
def test_what_is_no_amount_is_refused(name, value):
    class Wrong(flame.SystemModel):
        def apply(self, jobs):
            setattr(jobs[0], name, value)

    with pytest.raises(ConfigError, match=f"sets `{name}` to {value} in job 0"):
        flame.run(fedavg(Wrong()))


@slow
@pytest.mark.parametrize("name", ["up_bytes", "server_s"])
def test_an_answer_to_a_question_stays_free(name):
    class Wrong(flame.SystemModel):
        def apply(self, jobs):
            setattr(jobs[0], name, 1)

    with pytest.raises(ConfigError, match="leave it at 0 if"):
        flame.run(
            fedavg(Wrong(), select={"type": "power_of_choice", "candidates": 4}, buffer_size=2)
        )
