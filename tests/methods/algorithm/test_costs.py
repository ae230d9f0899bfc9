"""Bytes are those of what each client gets and sends, and time follows its declared work."""

import polars as pl
import pytest
import torch

import flame
from flame.errors import ConfigError
from flame.tasks.task import TaskWarning
from tests.methods.algorithm.own import Everything
from tests.methods.algorithm.small import condition

pytestmark = pytest.mark.filterwarnings("error::flame.tasks.task.TaskWarning")
BYTE_A_MS = 0.008
LINKS = {"network": {"down_mbit": BYTE_A_MS, "up_mbit": BYTE_A_MS}}


class Sized(flame.Algorithm):
    """Client i gets 100 (i + 1) floats, and returns `reply` floats."""

    reply: int = 8
    declared: int | None = 32

    def send(self, server, client):
        tensors = {"load": torch.zeros(100 * (client + 1))}
        return flame.Message(tensors, work=1 / (client + 1), steps=6, reply_bytes=self.declared)

    def fit(self, client):
        super().fit(client)
        return {"answer": client.received["load"].new_zeros(self.reply)}

    def combine(self, server, replies):
        server.weights["3.bias"] += 1 + replies[0]["answer"].sum()


class Repeats(flame.Algorithm):
    from_version: int = 0

    def fit(self, client):
        for _ in range(5 if client.given.version >= self.from_version else 1):
            super().fit(client)


@pytest.mark.slow
def test_each_client_has_the_bytes_and_the_time_of_its_own_message():
    run = flame.run(condition(Sized(), 1, **LINKS))
    sent = run.frame("dispatch").sort("trainer")
    seconds = [0.4 * size + 6 * 0.01 / size + 0.032 for size in (1, 2, 3, 4)]
    assert (sent["due_ns"] / 1e9).to_list() == pytest.approx(seconds)
    assert run.frame("trainer_round")["steps"].to_list() == [6] * 4
    down = run.frame("comm").filter(pl.col("direction") == "down").sort("peer")
    headers = down["message_bytes"] - pl.Series([400, 800, 1200, 1600])
    assert headers.is_between(100, 300).all()


@pytest.mark.slow
def test_the_server_is_charged_time_and_bytes():
    curve = flame.run(condition(Everything())).curve()
    slowest_s, server_s = 5 * 0.01 * 0.5, 0.05
    assert curve["time_s"].to_list() == pytest.approx(
        [n * (slowest_s + server_s) for n in (1, 2, 3)]
    )
    assert curve["server_bytes"].to_list() == [1000, 2000, 3000]
    assert (curve["bytes"] - curve["down_bytes"] - curve["up_bytes"]).to_list() == [
        1000,
        2000,
        3000,
    ]


@pytest.mark.slow
def test_a_reply_that_is_larger_than_declared_is_refused_where_it_would_decide_the_order():
    with pytest.raises(ConfigError, match="has 400 bytes, but its upload is timed for 32"):
        flame.run(condition(Sized(reply=100), deadline_s=99, **LINKS))
    with pytest.warns(match="coded_bytes"):
        assert flame.run(condition(Sized(reply=100), deadline_s=99)).verdict == "COMPLETED"


@pytest.mark.slow
@pytest.mark.parametrize(("reply", "declared"), [(8, None), (100, 32)])
@pytest.mark.warns("coded_bytes", reply=100, declared=32)
def test_a_round_that_waits_for_all_takes_the_time_of_the_true_replies(reply, declared):
    run = flame.run(condition(Sized(reply=reply, declared=declared), 1, **LINKS))
    assert run.virtual_s == pytest.approx(0.4 * 4 + 6 * 0.01 / 4 + 0.004 * reply)


@pytest.mark.slow
def test_undeclared_steps_are_reported_before_the_run():
    with pytest.warns(TaskWarning, match="`t0` takes 10 steps, but its modelled time is that of 2"):
        flame.run(condition(Repeats()))


@pytest.mark.slow
def test_undeclared_steps_of_later_rounds_are_reported_after_it():
    as_fedavg = pytest.warns(TaskWarning, match="exactly FedAvg's results")
    with as_fedavg, pytest.warns(TaskWarning, match="4 of 12 assignments took other steps"):
        flame.run(condition(Repeats(from_version=2)))
