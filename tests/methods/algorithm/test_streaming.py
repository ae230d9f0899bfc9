"""While data arrive, work, time and weights follow what a client has at that moment."""

import polars as pl
import pytest
import torch
from torch.nn.functional import cross_entropy

import flame
from flame.config.fleet.streaming import Streaming
from tests.methods.algorithm.small import PARTS, Small, X, Y, condition, weights

GIVEN = {"streaming": {"full_after_s": 0.1, "at_start": 0.25, "order": "given"}}
ON_TOY = ["backprop", "ditto", "fedasync", "feddyn", "fednova", "fedprox", "fedsgd"]
ON_TOY += ["forward_gradient", "local_sgd", "qfedavg", "scaffold"]


@pytest.mark.slow
@pytest.mark.warns("charges 2 forward passes for a backward pass")
def test_it_is_fedavg_in_plain_torch_on_the_samples_that_are_there():
    delays = {"values": [0.01], "per_pass": {"batch_size": 30}}
    method = flame.FedAvg(batch_size=100)
    run = flame.run(condition(method, 5, delays=delays, **GIVEN))
    model, now_s, times = Small().model(), 0.0, []
    for _ in range(5):
        share = min(1, 0.25 + 0.75 * now_s / 0.1)
        arrived = [list(part)[: int(share * len(part) + 1e-9)] for part in PARTS]
        rows = [row for part in arrived for row in part]  # one step on each, weighted by samples
        model.zero_grad()
        cross_entropy(model(X[rows]), Y[rows]).backward()
        torch.optim.SGD(model.parameters(), 0.1).step()
        now_s += 0.01 * 3 * len(arrived[-1]) / 30  # a gradient takes three forward passes
        times.append(now_s)
    expected = torch.nn.utils.parameters_to_vector(model.parameters()).double()
    torch.testing.assert_close(weights(run), expected, rtol=0, atol=1e-6)
    assert run.curve()["time_s"].to_list() == pytest.approx(times)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("task", "method"),
    [
        *(("toy", name) for name in ON_TOY),
        ("toy", {"type": "diloco", "steps": 20}),
        *((Small(norm=True), name) for name in ("algorithm", "fedbn", "fedrep")),
    ],
)
@pytest.mark.warns("a batch may have only one sample", task=Small(norm=True))
@pytest.mark.warns("here it waits for a round", method="fedasync")
@pytest.mark.warns("runs synchronous rounds", method="fedasync")
@pytest.mark.warns("is FedAvg when all clients take as many steps", method="fednova")
def test_every_method_works_on_the_samples_that_are_there(task, method):
    settings = {"task": task, "delays": {"values": [1.0]}, "commit": ["agg_goal"]}
    settings["eval"] = {"every": 0}
    streaming = {"full_after_s": 4.0, "at_start": 0.1}
    chosen = condition(method, streaming=streaming, stop={"rounds": 6}, **settings)
    whole = flame.run(chosen.model_copy(update={"streaming": None}))
    run = flame.run(chosen)
    assert run.verdict == "COMPLETED", run.reason
    assert run.frame("agg_round")["model"][-1] != whole.frame("agg_round")["model"][-1]
    if method not in ("backprop", "forward_gradient"):  # these always use one bin
        own, every = (
            done.frame("trainer_round").filter(pl.col("trainer") == "t3")["samples"]
            for done in (run, whole)
        )
        assert own.is_sorted()
        assert (own[0], own[-1]) == (every[0] // 10, every[-1])


def test_a_client_always_has_enough_for_one_step():
    streaming = Streaming(full_after_s=10)
    assert [streaming.arrived(40, seconds * 10**9, 8) for seconds in (0, 3, 10, 99)] == [
        8,
        12,
        40,
        40,
    ]


@pytest.mark.slow
@pytest.mark.real
def test_a_pair_is_exact_with_a_selector_that_asks_for_losses():
    select = {"type": "power_of_choice", "candidates": 3}
    more = {
        "task": "toy",
        "buffer_size": 2,
        "select": select,
        "payload": {"down": "once_per_version"},
    }
    pair = flame.pair(condition("fedavg", 4, **GIVEN, **more), workers=1, wait=False)
    assert pair.verdict == "EQUAL", pair.explain()
