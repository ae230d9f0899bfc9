"""The examples' weights against plain loops on whole batches, and against FedAvg."""

import pytest

import flame
from flame.errors import ConfigError
from flame.examples.tiers.hierarchy import Hierarchy
from flame.examples.tiers.peers import DirectLinks, Gossip, Ring
from flame.examples.tiers.split_learning import SplitLearning
from tests.methods.algorithm.small import Small, condition, weights
from tests.tiers.weight_loops import (
    LOCAL,
    LR,
    STEP_S,
    STEPS,
    assert_close,
    first,
    rounds_of,
    samples,
    trained,
)

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
slow = pytest.mark.slow
DELAYS = {"delays": {"values": STEP_S}}


@slow
def test_a_cloud_that_waits():
    cloud, edges = first(), [[0, 3], [1], [2]]
    for _ in range(3):
        cloud = sum(samples(edge) * rounds_of(cloud, edge, 3) for edge in edges) / 200
    assert_close(flame.run(condition(Hierarchy(edges=3, edge_rounds=3, **LOCAL), **DELAYS)), cloud)


@slow
def test_a_cloud_that_doesnt_wait():
    cloud, edges, hop_s = first(), [[0, 2], [1, 3]], 0.3
    work_s = [2 * STEPS * max(STEP_S[client] for client in edge) for edge in edges]
    due = [(work_s[edge] + hop_s, edge, 0, cloud) for edge in (0, 1)]
    for version in range(8):
        due.sort(key=lambda each: each[0])
        at, edge, seen, start = due.pop(0)
        cloud = cloud.lerp(rounds_of(start, edges[edge], 2), 0.6 / (1 + version - seen) ** 0.5)
        due.append((at + work_s[edge] + 2 * hop_s, edge, version + 1, cloud))
    method = Hierarchy(cloud_waits=False, cloud_latency_s=hop_s, cloud_mbit=[1e6], **LOCAL)
    assert_close(flame.run(condition(method, rounds=8, **DELAYS)), cloud)


@slow
@pytest.mark.parametrize("has_norm", [False, True])
@pytest.mark.parametrize("optimizer", [{"type": "sgd", "lr": 1}, {"type": "adam", "lr": 0.01}])
def test_edges_of_one_round_are_fedavg(optimizer, has_norm):
    settings = {"server_opt": optimizer, "task": Small(norm=has_norm), "rounds": 4, **DELAYS}
    local = {"lr": LR, "steps": 3, "batch_size": 10}
    fedavg = flame.run(condition(flame.FedAvg(**local), **settings))
    relayed = flame.run(condition(Hierarchy(edge_rounds=1, **local), **settings))
    gap = float((weights(relayed) - weights(fedavg)).abs().max())
    print(f"{gap:.0e}")
    assert gap < 1e-5


@slow
def test_an_edge_that_gets_its_first_client_late_begins_with_the_clouds_model():
    population = {"joins": {"t3": 5.0}, "leaves": {"t1": 0.1}}
    method = Hierarchy(edge_rounds=1, cloud_latency_s=0.5, cloud_mbit=[1e6], **LOCAL)
    run = flame.run(condition(method, rounds=5, population=population, **DELAYS))
    assert run.curve()["time"].to_list() == pytest.approx([0.96, 2.42, 3.88, 7.94, 10.88])
    assert_close(run, rounds_of(rounds_of(first(), [0, 2], 3), [0, 2, 3], 2))


@slow
@pytest.mark.parametrize("optimizer", [{"type": "sgd", "lr": 1}, {"type": "sgd", "lr": 0.5}])
@pytest.mark.parametrize("cut", [1, 3])
def test_split_learning_is_fedavg(cut, optimizer):
    expected = first()
    for _ in range(3):
        expected = expected.lerp(rounds_of(expected, range(4), 1), optimizer["lr"])
    method = SplitLearning(cut=cut, exchanges=STEPS, lr=LR, batch_size=100, server_s=0.1)
    assert_close(flame.run(condition(method, server_opt=optimizer, **DELAYS)), expected)


@slow
def test_split_learning_takes_batch_norm_only_at_the_server():
    settings = {"task": Small(norm=True)}
    fedavg = flame.run(condition(flame.FedAvg(**LOCAL), **settings))
    method = SplitLearning(cut=1, exchanges=STEPS, lr=LR, batch_size=100)
    split = flame.run(condition(method, **settings))
    assert (weights(split) - weights(fedavg)).abs().max() < 1e-5
    with pytest.raises(ConfigError, match="can't repeat a pass with dropout or batch norm"):
        flame.run(condition(SplitLearning(cut=2), **settings))


@slow
@pytest.mark.parametrize("local", [{"steps": 5}, {"optimizer": "Adam"}, {"max_grad_norm": 1}])
def test_split_learning_refuses_other_steps_than_its_own(local):
    with pytest.raises(ConfigError, match="one plain SGD step for each exchange"):
        flame.run(condition(SplitLearning(cut=1, **local)))


def on_ring(method, rounds):
    links = DirectLinks(mbit=1e6, latency_s=0.107)
    settings = {"buffer_size": 1, "concurrency": 4, "system_model": links, **DELAYS}
    return flame.run(condition(method(**LOCAL), rounds, **settings))


@slow
def test_a_ring():
    run, history = on_ring(Ring, 4), [[first()] * 4]
    arrived = run.frame("job").filter(ending="accepted")["client"].to_list()
    done = [arrived.count(f"t{peer}") for peer in range(4)]
    assert min(done) == 4 < max(done)
    for _ in range(max(done)):
        last = history[-1]
        history.append([trained((last[i - 1] + last[i] + last[i - 3]) / 3, i) for i in range(4)])
    assert_close(run, sum(history[done[peer]][peer] for peer in range(4)) / 4)


@slow
def test_gossip():
    models, starts, done = [first()] * 4, [first()] * 4, [0] * 4
    for _ in range(15):
        peer = min(range(4), key=lambda i: (done[i] + 1) * (STEPS * STEP_S[i] + 0.107))
        other = (peer + (1 if done[peer] % 2 else -1)) % 4
        models[peer] = models[other] = (models[peer] + models[other]) / 2
        starts[peer] = models[peer] = models[peer] + trained(starts[peer], peer) - starts[peer]
        done[peer] += 1
    assert_close(on_ring(Gossip, 15), sum(models) / 4)
