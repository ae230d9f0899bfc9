"""The examples' time, bytes and joules against plain loops and counts by hand."""

import pytest
from torch import nn

import flame
from bench.faults.swarm.conservation import broken_balances
from bench.faults.swarm.values import WATTS
from flame.errors import ConfigError
from flame.examples.algorithms.handwriting import LABELS, PIXELS, Digits
from flame.examples.algorithms.stc import SparseTernary
from flame.examples.tiers.encryption import Ckks, SecureAggregation
from flame.examples.tiers.hierarchy import Hierarchy
from flame.examples.tiers.peers import DirectLinks, Ring
from flame.examples.tiers.split_learning import SplitLearning
from flame.portal.node_records import History
from flame.store.rundir import RunDir
from tests.methods.algorithm.small import assert_lawful
from tests.tiers import cost_loops
from tests.tiers.cost_loops import SIZE, WEIGHTS
from tests.tiers.drawn import EXAMPLES, digits, drawn

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
slow = pytest.mark.slow
FOLDED = {
    "secure on unequal links": {"time": 0.02, "energy": 0.01},
    "secure with a dropout": {"time": 0.02, "energy": 0.05, "uplink": 1 / 3},
}
"""By how much one job differs from four exchanges.

Only flame counts the part of an upload that a dropout has sent, beside three or more whole ones.
"""


def gaps_of(run, rows):
    """Return the largest relative gap of each column, over all models."""
    pairs = [*zip(run.curve().to_dicts(), rows, strict=True)]
    return {
        name: max(abs(ours[name] - loop[name]) / (loop[name] or 1) for ours, loop in pairs)
        for name in rows[0]
    }


@pytest.mark.slow_except("asynchronous edges-1", "buffered ckks-1")
@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize("name", EXAMPLES)
def test_costs_are_those_of_a_plain_loop(name, seed):
    condition, rows = drawn(name, seed)
    gaps = gaps_of(run := flame.run(condition), rows)
    print(name, {column: f"{gap:.1e}" for column, gap in gaps.items()})
    assert all(gap < FOLDED.get(name, {}).get(column, 1e-6) for column, gap in gaps.items())
    assert [*broken_balances(run)] == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "stated"),
    [
        ("secure on unequal links", {"time": 0.03, "energy": 0.02}),
        ("secure with a dropout", {"time": 0.14, "energy": 0.44, "uplink": 1.5}),
    ],
)
def test_uneven_fleets_have_the_errors_that_the_page_states(name, stated):
    gaps = [
        gaps_of(flame.run(condition), rows)
        for condition, rows in (drawn(name, seed, is_uneven=True) for seed in range(50))
    ]
    worst = {column: max(each[column] for each in gaps) for column in gaps[0]}
    print(name, "on uneven fleets", {column: f"{gap:.1%}" for column, gap in worst.items()})
    assert all(gap < stated.get(column, 1e-6) for column, gap in worst.items())


@pytest.mark.parametrize(
    ("clients", "numbers", "published"), [(2**10, 2**20, 1.73), (2**14, 2**24, 1.98)]
)
def test_the_loop_has_the_expansions_of_bonawitz(clients, numbers, published):
    exchanged = sum(map(sum, cost_loops.exchanged_bytes(clients, numbers)))
    assert round(exchanged / (2 * numbers), 2) == published


@slow
@pytest.mark.parametrize(
    "settings",
    [
        {"baseline": "fedavg", "clients_per_round": 4},
        {"baseline": "fedbuff", "buffer_size": 3, "concurrency": 6},
        pytest.param(
            {"baseline": "oort", "clients_per_round": 3}, marks=pytest.mark.warns("nominal speed")
        ),
        pytest.param(
            {"baseline": "fluxtune", "clients": 12}, marks=pytest.mark.warns("nominal speed")
        ),
    ],
    ids=lambda settings: settings["baseline"],
)
def test_all_views_count_ciphertexts(settings):
    links, size = {"down_mbit": 50, "up_mbit": 20}, 2 * 331_000
    run = flame.run(digits(system_model=Ckks(watts=WATTS), network=links, **settings))
    last, jobs, messages = run.curve().row(-1, named=True), run.frame("job"), run.frame("comm")
    downloads = len({*run.frame("dispatch")["trainer", "model_version"].rows()})
    whole = jobs.filter(jobs["sending_s"] > 0.999 * size * 8 / 20e6)  # some while the server adds
    arrived = whole.height - whole.filter(ending="dropped").height
    cut = round(jobs.filter(ending="dropped")["sending_s"].sum() * 20e6 / 8)
    assert last["downlink"] == jobs["downlink"].sum() == downloads * 2 * 235_010
    assert last["uplink"] == jobs["uplink"].sum() == pytest.approx(arrived * size + cut, abs=3)
    headers = last["traffic"] - last["downlink"] - last["uplink"]
    assert 0 < headers < 400 * (jobs.height + arrived)
    assert last["traffic"] == jobs["down_bytes"].sum() + jobs["up_bytes"].sum()
    assert messages["message_bytes"].max() < SIZE + 400
    portal = History(RunDir(run.path)).load().node("root")["total"]
    assert portal["bytes_down"] + portal["bytes_up"] == last["traffic"]
    assert [*broken_balances(run)] == []
    assert_lawful(run)


@slow
@pytest.mark.parametrize("model", [Ckks(), SecureAggregation()], ids=["ckks", "secure"])
@pytest.mark.parametrize(
    "settings",
    [
        {"baseline": "fedavg", "payload": {"up": "top_k"}},
        {"baseline": "fedavg", "payload": {"up": "int8"}},
        {"baseline": "fedavg", "payload": {"down": "delta"}},
        {"baseline": "fedavg", "payload": {"wire_dtype": "bf16"}},
        {"method": SparseTernary()},
    ],
    ids=["top_k", "int8", "delta", "bf16", "stc"],
)
def test_encryption_refuses_sparse_and_rounded_messages(model, settings):
    with pytest.raises(ConfigError, match="can't model sparse"):
        flame.run(digits(system_model=model, **settings))


@slow
@pytest.mark.parametrize(
    "settings",
    [
        {"baseline": "fedbuff", "buffer_size": 3},
        {"baseline": "fedbuff", "buffer_size": 3, "refill": "at_close"},
        {"baseline": "fedavg", "buffer_size": 3, "over_select": 2, "stragglers": "carry"},
        {"baseline": "fedavg", "buffer_size": 3, "concurrency": 5},
        {"method": Hierarchy()},
    ],
)
@pytest.mark.filterwarnings("ignore:a round asks")
def test_secure_aggregation_refuses_all_but_synchronous_rounds(settings):
    with pytest.raises(ConfigError, match=r"can't model (asynchronous|updates that count)"):
        flame.run(digits(system_model=SecureAggregation(), **settings))


@slow
def test_assumed_dropouts_cost_the_server_a_mask_for_each_survivor():
    model = SecureAggregation(dropouts=0.5, mask_s=1e-5)
    run = flame.run(digits(baseline="fedavg", clients_per_round=4, system_model=model))
    assert run.frame("agg_round")["server_ns"].to_list() == [4 * (1 + 2) * WEIGHTS * 10_000] * 3


@slow
def test_edges_under_ckks_pay_for_both_links():
    method = Hierarchy(steps=1, cloud_expansion=662_000 / SIZE)
    last = flame.run(digits(method=method, system_model=Ckks(add_s=0))).curve().row(-1, named=True)
    assert (last["uplink"], last["server_bytes"]) == (36 * 662_000, 10 * 662_000)
    with pytest.warns(UserWarning, match="has stopped all clients"):
        flame.run(digits(method=method, system_model=Ckks()))
    with pytest.raises(ConfigError, match=f"`cloud_expansion: {662_000 / SIZE:.4g}`"):
        flame.run(digits(method=Hierarchy(steps=1), system_model=Ckks(add_s=0)))


@slow
def test_clients_that_edges_dont_draw_spend_nothing():
    settings = {"clients": 100, "clients_per_round": 5, "delays": {"values": [1.0]}}
    method = Hierarchy(steps=1, cloud_latency_s=1, cloud_mbit=[1e9])
    run = flame.run(digits(method=method, system_model={"watts": WATTS}, **settings))
    edges = [int(name[1:]) % 2 for name in run.frame("job")["client"]]
    assert (edges.count(0), edges.count(1)) == (3 * 6, 2 * 6)
    of_round = 5 * (2 * WATTS["computing"] + WATTS["waiting"])
    assert run.curve()["energy"][-1] == pytest.approx(3 * of_round)


@slow
def test_edges_draw_the_same_clients_whatever_their_messages_cost():
    def clients(**changes):
        settings = {"clients": 12, "clients_per_round": 4, "network": {"up_mbit": [1, 5, 20]}}
        method = Hierarchy(steps=1, cloud_expansion=2)
        jobs = flame.run(digits(method=method, **settings | changes)).frame("job")
        return sorted(jobs.select("version", "client").rows())

    assert clients() == clients(system_model=Ckks(add_s=0)) != clients(seed=7)


@slow
def test_edges_draw_the_same_clients_however_often_they_send():
    def clients(edge_rounds):
        method, rounds = Hierarchy(steps=1, edge_rounds=edge_rounds), 4 // edge_rounds
        run = flame.run(
            digits(method=method, clients=12, clients_per_round=2, stop={"rounds": rounds})
        )
        drawn = [int(name[1:]) for name in run.frame("job").sort("job")["client"]]
        return sorted(drawn, key=lambda client: client % 2)

    assert clients(1) == clients(2) == clients(4)


@slow
def test_edges_dont_queue_for_too_few_slots():
    method = Hierarchy(steps=1, edges=3, cloud_latency_s=0, cloud_mbit=[1e9])
    settings = {"method": method, "delays": {"values": [1.0]}}
    run = flame.run(digits(clients_per_round=3, **settings))
    assert run.curve()["time"].to_list() == pytest.approx([2, 4, 6])
    with pytest.raises(ConfigError, match="each edge needs a client"):
        flame.run(digits(clients_per_round=2, **settings))


class Deep(Digits):
    def model(self):
        hidden = [layer for _ in range(2) for layer in (nn.Linear(64, 64), nn.ReLU())]
        return nn.Sequential(*hidden, nn.Linear(64, 10))


@slow
@pytest.mark.warns("rough")
@pytest.mark.parametrize(("cut", "too_high"), [(2, 3 / 2), (4, 7 / 5)])
def test_split_learning_with_hardware_counts_one_more_forward_pass(cut, too_high):
    method = SplitLearning(cut=cut, exchanges=4, batch_size=20)
    settings = {"task": Deep(), "clients": 3, "hardware": "phones", "stop": {"rounds": 2}}
    run = flame.run(flame.Condition(method=method, **settings))
    products = 3 * cut // 2 - 1  # three for each layer, but the inputs need no gradient
    true_flops = 2 * 3 * 4 * products * (2 * 20 * 64 * 64)
    assert run.curve()["rounds"].to_list() == [1, 2]
    assert run.curve()["work"][-1] == too_high * true_flops
    assert [*broken_balances(run)] == []


@slow
@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"network": {"seconds": 0.1}}, "`network` would add"),
        ({"population": {"leaves": {"t1": 1}}}, "peers that stay"),
        ({"payload": {"up": "top_k"}}, "whole, unrounded models"),
        ({"payload": {"wire_dtype": "bf16"}}, "whole, unrounded models"),
        ({"clients": 2}, "three or more"),
        ({"method": flame.FedAvg()}, "has no server"),
        ({"server_opt": {"type": "adam", "lr": 0.1}}, "`server_opt: adam` has no effect"),
    ],
)
def test_peers_refuse_what_a_ring_doesnt_have(settings, text):
    with pytest.raises(ConfigError, match=text):
        flame.run(digits(**{"method": Ring(steps=1), "system_model": DirectLinks()} | settings))


class StopsEarly(flame.Algorithm):
    def fit(self, client):
        x, y = next(client.batches())
        client.step(client.loss(client.model(x), y))


@slow
@pytest.mark.parametrize(
    "model",
    [Ckks(watts=WATTS, crypt_s=50), SecureAggregation(watts=WATTS, agree_s=10)],
    ids=["ckks", "secure"],
)
def test_a_client_that_stops_early_encrypts_no_less(model):
    def costs(method):
        settings = {"clients": 4, "delays": {"values": [1]}, "network": {"seconds": 2}}
        made = flame.Condition(
            task=Digits(), method=method, system_model=model, stop={"rounds": 1}, **settings
        )
        return flame.run(made).curve()["time", "energy"].row(0)

    assert costs(StopsEarly(steps=10)) == pytest.approx(costs(flame.Algorithm(steps=1)))


class Doubles(Digits):
    def model(self):
        return super().model().double()

    def train(self):
        return PIXELS[:100].astype("float64"), LABELS[:100]

    def test(self):
        return PIXELS[-50:].astype("float64"), LABELS[-50:]


@pytest.mark.slow
@pytest.mark.parametrize("model", [Ckks(), SecureAggregation()])
def test_wider_numbers_are_no_more_numbers(model):
    def uplink(task):
        made = flame.Condition(
            task=task, baseline="fedavg", clients=4, system_model=model, stop={"rounds": 1}
        )
        return flame.run(made).curve()["uplink"].item()

    assert uplink(Doubles()) == uplink(Digits())
