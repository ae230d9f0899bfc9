"""The counts of whole assignments, against counts by hand."""

from dataclasses import replace

import pytest
import torch
from torch import nn
from torch.utils._python_dispatch import TorchDispatchMode

import flame
from flame.counting.client_work import WorkCounter
from flame.counting.user_loops import OwnLoops
from flame.examples.algorithms.fedrolex import FedRolex
from flame.fleet.message_costs import ModelledClients
from flame.fleet.work_durations import Workloads
from flame.methods.baselines.centralized import Centralized
from flame.tasks.pytorch.nested_tensors import tensors
from flame.tasks.task_views import view_of
from tests.counting.small import (
    FIRST,
    FORWARD,
    GRADIENT,
    SECOND,
    WEIGHT_BYTES,
    Sentences,
    TwoLayers,
    condition,
    counts_of,
    device_file,
    opened,
    sentence_flops,
    warnings_of,
)
from tests.refusals import assert_refused
from tests.tasks.pytorch.tasks import task

DIFFERENCE = {"type": "forward_gradient", "estimator": "central_difference"}
THREE = {"perturb": {"type": "mean_of", "probes": 3}}
BY_HAND = [
    ({"type": "local_sgd"}, 25 * GRADIENT),
    ({"type": "local_sgd", "epochs": 2, "drop_last": True}, 40 * GRADIENT),
    ({"type": "local_sgd", "steps": 5}, (25 + 20) * GRADIENT),
    ({"type": "local_sgd", "batch_size": 24}, 25 * GRADIENT),
    ({"type": "local_sgd", "batch_size": 1, "steps": 3}, 3 * GRADIENT),
    ({"type": "local_sgd", "batch_size": 100, "steps": 3}, 75 * GRADIENT),
    ({"type": "fedprox"}, 25 * GRADIENT),
    ({"type": "ditto"}, 50 * GRADIENT),
    ({"type": "qfedavg"}, 25 * (GRADIENT + FORWARD)),
    ({"type": "scaffold", "control": "gradient"}, 50 * GRADIENT),
    ({"type": "fedrep", "head_epochs": 3}, 25 * (4 * FORWARD + 3 * SECOND + FIRST + SECOND)),
    ({"type": "fedsgd"}, 25 * GRADIENT),
    ({"type": "backprop"}, 8 * GRADIENT),
    (DIFFERENCE | THREE, 8 * 6 * FORWARD),
    (DIFFERENCE | THREE | {"estimator": "from_gradient"}, 8 * 6 * FORWARD),
    ({"type": "algorithm"}, 25 * GRADIENT),
]


@pytest.mark.slow_except(
    "{'type': 'fedprox'}-20000",
    "{'type': 'qfedavg'}-28800",
    "{'type': 'fedsgd'}-20000",
    "{'type': 'algorithm'}-20000",
)
@pytest.mark.parametrize(("method", "flops"), BY_HAND, ids=str)
def test_the_flops_of_flames_methods(method, flops):
    made = condition(method, eval={"every": 0})
    assert counts_of(made).flops == pytest.approx(flops, rel=1e-12)


@pytest.mark.slow
def test_a_probe_costs_a_pass_of_its_own_and_in_a_chunk_two_more_products():
    def flops(perturb, chunk=None, **more):
        method = {"type": "forward_gradient", "perturb": perturb}
        method["estimator"] = {"type": "forward_ad", "chunk": chunk}
        return counts_of(condition(method, **more)).flops

    one, three = flops("single"), THREE["perturb"]
    assert 8 * (2 * FIRST + 3 * SECOND) <= one <= 8 * 3 * FORWARD  # torch multiplies zeros too
    assert flops(three) == 3 * one
    assert flops(three, 3) - one == 2 * 8 * (FIRST + 2 * SECOND)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "vectors"),
    [
        ({"type": "local_sgd", "optimizer": {"type": "SGD", "momentum": 0.9}}, 1),
        ({"type": "local_sgd", "optimizer": "Adam"}, 2),
        ({"type": "fedprox"}, 1),
        ({"type": "scaffold"}, 3),
    ],
)
def test_the_peak_has_what_optimizer_and_method_keep(method, vectors):
    more = counts_of(condition(method)).peak_bytes - counts_of(condition()).peak_bytes
    assert more / WEIGHT_BYTES == pytest.approx(vectors, abs=0.6 if vectors == 2 else 0.01)


@pytest.mark.slow
def test_a_forward_gradient_keeps_no_activations():
    def deep():
        return nn.Sequential(nn.Linear(4, 8), *(nn.Tanh() for _ in range(20)), nn.Linear(8, 2))

    forward, backward = (
        counts_of(condition(method | {"batch_size": 10}, task(model=deep))).peak_bytes
        for method in (DIFFERENCE, {"type": "backprop"})
    )
    assert backward > 20 * 10 * 8 * 4 > 3 * forward


@pytest.mark.slow
def test_a_seeded_probe_is_never_held_whole():
    def deep():
        return nn.Sequential(nn.Linear(4, 64), *(nn.Linear(64, 64) for _ in range(8)))

    counts = counts_of(condition(DIFFERENCE | THREE | {"up": "seeds"}, task(model=deep)))
    weights = 4 * (5 * 64 + 8 * 65 * 64)
    assert weights < counts.peak_bytes < 1.2 * weights
    assert counts.amounts["random.bytes"] == 3 * 3 * weights


@pytest.mark.slow
@pytest.mark.parametrize("client", range(4))
def test_longer_samples_cost_more(client):
    counts = counts_of(condition(flame.FedAvg(batch_size=5), Sentences()), client)
    assert counts.flops == pytest.approx(12 * sentence_flops(4 * (client + 1)), rel=1e-9)


@pytest.mark.slow
def test_padded_batches_cost_what_they_do_on_average():
    made = condition(flame.FedAvg(batch_size=4), Sentences(mixed=True))
    source, draw = opened(made).task, torch.Generator().manual_seed(0)
    rows, epochs = source.rows("t3"), []
    for _ in range(50):
        batches = rows[torch.randperm(12, generator=draw).numpy()].reshape(3, 4)
        lengths = [source.data.read(batch).x.shape[1] for batch in batches]
        epochs.append(sum(4 * sentence_flops(length) for length in lengths))
    assert min(epochs) <= counts_of(made, 3).flops <= max(epochs)
    assert counts_of(made, 3).peak_bytes > 1.5 * counts_of(made, 0).peak_bytes


class TwoGradients(flame.Algorithm):
    def fit(self, client):
        for x, y in client.batches():
            torch.autograd.grad(client.loss(client.model(x), y), [*client.parameters.values()])
            client.step(client.loss(client.model(x), y))


class Heads(flame.Algorithm):
    def fit(self, client):
        client.model[0].requires_grad_(client.number % 2 == 0)
        return super().fit(client)


class HeadsByEpochs(Heads):
    def fit(self, client):
        client.log(share=1 / self.epochs)
        super().fit(client)


class Remembering(flame.Algorithm):
    def fit(self, client):
        before = client.frozen_copy(client.state["model"]) if client.state else None
        for x, y in client.batches():
            if before is not None:
                before(x)
            client.step(client.loss(client.model(x), y))
        client.state["model"] = client.model.state_dict()


class LossFirst(flame.LocalSgd):
    def work(self, task, given):
        task.objective(task.rows(given.client)).losses(given.theta)
        return super().work(task, given)


class TwoLosses(flame.Method):
    def work(self, task, given):
        objective = task.objective(task.rows(given.client))
        objective.losses(given.theta)
        return flame.Answer({"delta": 0 * given.theta}, objective.losses(given.theta))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "client", "flops"),
    [
        (TwoGradients(epochs=2), 0, 2 * 25 * 2 * GRADIENT),
        (Heads(), 2, 25 * GRADIENT),
        (Heads(), 3, 25 * (FORWARD + SECOND)),
        (HeadsByEpochs(), 3, 25 * (FORWARD + SECOND)),
        (Remembering(), 0, 25 * (GRADIENT + FORWARD)),
        (LossFirst(epochs=3), 0, 25 * (3 * GRADIENT + FORWARD)),
        (TwoLosses(), 0, 25 * 2 * FORWARD),
        (FedRolex(), 1, 25 * GRADIENT / 2),
        (FedRolex(), 3, 25 * GRADIENT / 8),
    ],
)
def test_a_users_method_is_counted_by_running_it(method, client, flops):
    assert counts_of(condition(method), client).flops == pytest.approx(flops, rel=1e-9)


@pytest.mark.slow
def test_one_real_job_stands_for_clients_of_any_size():
    made = condition(LossFirst(steps=4, batch_size=5), TwoLayers(sizes=(30, 5, 60, 100)))
    for client, samples in enumerate(made.task.sizes):
        assert counts_of(made, client).flops == pytest.approx(20 * GRADIENT + samples * FORWARD)


class Accumulating(flame.Algorithm):
    def fit(self, client):
        for number, (x, y) in enumerate(client.batches(), 1):
            client.log(loss=(loss := client.loss(client.model(x), y)))
            loss.backward()
            if number % 4 == 0:
                client.optimizer.step()


@pytest.mark.slow
def test_work_that_comes_only_every_few_steps_is_counted():
    plain, adam = (
        counts_of(condition(Accumulating(optimizer=name, steps=8))) for name in ("SGD", "Adam")
    )
    assert adam.peak_bytes - plain.peak_bytes > 1.9 * WEIGHT_BYTES


class Collecting(flame.Algorithm):
    def fit(self, client):
        kept = []
        for x, y in client.batches():
            client.step(client.loss(client.model(x), y))
            kept.append(torch.zeros(len(x), 1000))


@pytest.mark.slow
def test_what_a_loop_collects_grows_with_the_samples_of_a_client():
    made = condition(Collecting(), TwoLayers(sizes=(80, 20, 200, 100)))
    facts = opened(made).facts
    workloads = Workloads(made, facts.work)
    peaks = [workloads.counts(node, samples).peak_bytes for node, samples in facts.samples.items()]
    assert peaks == pytest.approx([4000 * samples for samples in made.task.sizes], rel=0.05)


class LastAreWeak(flame.Algorithm):
    def send(self, server, client):
        return server.weights | {"weak": client >= 30}

    def fit(self, client):
        client.model[0].requires_grad_(not client.received["weak"])
        super().fit(client)


@pytest.mark.slow
def test_clients_are_told_apart_wherever_they_stand_and_the_profile_stays_plain(tmp_path):
    board, many = device_file(tmp_path), TwoLayers(sizes=(10,) * 40)
    made = condition(LastAreWeak(), many, clients=40, hardware=board)
    facts = opened(made).facts
    workloads = Workloads(made, facts.work)
    flops = [workloads.counts(node, 10).flops / 10 for node in made.nodes]
    assert flops == pytest.approx([GRADIENT] * 30 + [FORWARD + SECOND] * 10)
    profile = ModelledClients(made, workloads, facts.samples).profile(39, 0)
    assert profile.step_s == pytest.approx(10 * GRADIENT / 1e6)


class BySign(nn.Module):
    """Copies of one sample reach only one of the two experts."""

    def __init__(self):
        super().__init__()
        self.experts = nn.ModuleList([nn.Linear(4, 500), nn.Linear(4, 500)])

    def forward(self, x):
        signs = x[:, 0] > 0
        out = torch.zeros(len(x), 500)
        for sign in signs.unique():
            out[signs == sign] = self.experts[int(sign)](x[signs == sign])
        return out[:, :2]


@pytest.mark.slow
def test_a_model_is_counted_on_real_batches():
    plain, adam = (
        counts_of(condition(flame.FedAvg(optimizer=name), task(model=BySign))).peak_bytes
        for name in ("SGD", "Adam")
    )
    assert adam - plain >= 2 * 2 * 4 * 5 * 500


class Pooling(Centralized):
    def work(self, task, given):
        return super().work(task, given)


@pytest.mark.slow
def test_a_method_that_pools_the_samples_is_counted_on_all():
    made = condition(Pooling(), TwoLayers(sizes=(7, 25, 63, 140)), buffer_size=1, concurrency=1)
    workloads = Workloads(made, opened(made).facts.work)
    assert workloads.counts("t0", 235).flops == pytest.approx(235 * GRADIENT)


class Signs(nn.Linear):
    def forward(self, x):
        return super().forward(x).sign().detach()


@pytest.mark.slow
def test_a_method_without_gradients_may_have_a_model_without_them():
    made = condition(TwoLosses(), task(model=lambda: Signs(4, 2)))
    assert counts_of(made).flops == pytest.approx(2 * 10 * 2 * 4 * 2)


class SameLoop(flame.Algorithm):
    def fit(self, client):
        for x, y in client.batches():
            client.step(client.loss(client.model(x), y))


@pytest.mark.slow
def test_the_same_loop_needs_about_the_same_memory_whoever_wrote_it():
    many = TwoLayers(sizes=(2500,) * 4)
    own, users = (counts_of(condition(each(steps=3), many)) for each in (flame.FedAvg, SameLoop))
    assert users.flops == own.flops
    assert users.peak_bytes == pytest.approx(own.peak_bytes, rel=0.1)


@pytest.mark.slow
def test_counting_changes_no_bit():
    def noisy():
        return nn.Sequential(nn.Linear(4, 8), nn.BatchNorm1d(8), nn.Dropout(), nn.Linear(8, 2))

    made = task(model=noisy)
    for method in ("local_sgd", TwoGradients()):
        learners = [opened(condition(method, made, count_work=on)) for on in (True, False)]
        states = [[*tensors(each.task.model.module.state_dict())] for each in learners]
        assert all(map(torch.equal, *states, strict=True))


@pytest.mark.slow
def test_flames_faster_layers_are_not_counted():
    def pictures():
        return nn.Sequential(nn.Conv2d(64, 64, 3, padding=1), nn.Flatten(), nn.Linear(64, 2))

    made = task(x=torch.randn(80, 64, 1, 1), model=pictures)  # flame skips the padding's products
    assert counts_of(condition("local_sgd", made)).flops == 10 * (2 * 2 * 64 * 64 * 9 + 3 * 256)


class Spectral(nn.Linear):
    def forward(self, x):
        return super().forward(torch.fft.rfft(x, 7).real)


@pytest.mark.slow
def test_what_cant_be_counted_is_named():
    said = warnings_of(condition(task=task(model=lambda: Spectral(4, 2))))
    assert "`_fft_r2c`" in " ".join(said)


class Int8(torch.Tensor):
    """Like torchao's weights, it wraps integers and has only a few operations."""

    def __new__(cls, integers):
        wrapper = cls._make_wrapper_subclass(cls, integers.shape)
        wrapper.integers = integers
        return wrapper

    def __tensor_flatten__(self):
        return ["integers"], None

    @classmethod
    def __torch_dispatch__(cls, op, types, args, kwargs=None):
        if op.overloadpacket not in (torch.ops.aten.detach, torch.ops.aten.clone):
            raise NotImplementedError(op)
        return cls(op(args[0].integers))


class Quantized(nn.Linear):
    def __init__(self):
        super().__init__(4, 2)
        self.base = nn.Parameter(Int8(torch.eye(4, dtype=torch.int8)), requires_grad=False)

    def forward(self, x):
        return super().forward(x @ self.base.integers.float())


def test_a_quantized_model_runs_and_is_said_not_to_be_priced():
    assert "quantized layers" in " ".join(warnings_of(condition(task=task(model=Quantized))))


def test_a_task_without_a_torch_model_is_refused():
    toy = flame.Condition(hardware="raspberry_pi_5", stop={"rounds": 1})
    assert_refused(lambda: opened(toy), "task: toy", "delays")


PER_PASS = {"count_work": False, "delays": {"values": [1.0], "per_pass": {"backward": 1.3}}}


def test_per_pass_is_held_against_the_counts():
    assert warnings_of(condition(**PER_PASS)) == []
    (warning,) = warnings_of(condition(TwoGradients(), **PER_PASS))
    assert "`forward_passes = 2` and `backward_passes = 2`" in warning
    usual = PER_PASS | {"delays": {"values": [1.0], "per_pass": {}}}
    (warning,) = warnings_of(condition(**usual))
    assert f"`delays.per_pass.backward: {GRADIENT / FORWARD - 1:.2g}`" in warning


class DeclaredTwice(TwoGradients):
    forward_passes, backward_passes = 2, 2


@pytest.mark.slow
def test_declared_passes_that_are_right_get_no_warning():
    assert warnings_of(condition(DeclaredTwice(), **PER_PASS)) == []


@pytest.mark.slow
def test_passes_are_verified_with_three_steps_on_one_full_batch(monkeypatch):
    full_batches = []
    run = OwnLoops._short

    def counted(self, work, rows, steps=1):
        full_batches.append(steps * (len(rows) > 2))
        return run(self, work, rows, steps)

    monkeypatch.setattr(OwnLoops, "_short", counted)
    (warning,) = warnings_of(condition(TwoGradients(), task=Sentences(), **PER_PASS))[-1:]
    assert "`forward_passes = 2` and `backward_passes = 2`" in warning
    assert sum(full_batches) == 3


class ByRank(flame.Algorithm):
    def send(self, server, client):
        assert len(server.cohort) == 2
        return flame.Message(server.weights, steps=1 + sorted(server.cohort).index(client))


@pytest.mark.slow
def test_a_client_is_in_its_cohort_while_it_is_counted():
    assert counts_of(condition(ByRank(), buffer_size=2, concurrency=2)).flops == 25 * GRADIENT


class OnNodes(nn.Linear):
    def forward(self, x):
        return super().forward(x).relu()


class Graphs(flame.Task):
    nodes: tuple[int, ...] = ()

    def model(self):
        return OnNodes(16, 64)

    def client_train(self, client):
        return [(torch.randn(self.nodes[client], 16), torch.arange(self.nodes[client]) % 4)]

    def test(self):
        return [(torch.randn(9, 16), torch.arange(9) % 4)]

    def collate(self, samples):
        return samples[0]


def test_the_memory_for_a_whole_graph_does_not_depend_on_the_order_of_the_clients():
    method, sizes = flame.FedAvg(batch_size=1), {"clients": 2, "buffer_size": 2, "concurrency": 2}
    first, last = (
        counts_of(condition(method, Graphs(nodes=nodes), **sizes), nodes.index(800)).peak_bytes
        for nodes in ((800, 50), (50, 800))
    )
    assert first == pytest.approx(last, rel=0.01)


class Products(TorchDispatchMode):
    """largest: the most values in a matrix that was really multiplied."""

    largest = 0

    def __torch_dispatch__(self, op, types, args=(), kwargs=None):
        if op in (torch.ops.aten.mm.default, torch.ops.aten.addmm.default) and not args[-1].is_meta:
            self.largest = max(self.largest, *(each.numel() for each in args))
        return op(*args, **(kwargs or {}))


@pytest.mark.slow
def test_a_large_model_on_a_gpu_is_counted_without_computing_it(monkeypatch):
    def large():
        return nn.Sequential(nn.Linear(4, 300), nn.Linear(300, 300), nn.Linear(300, 2))

    made = condition(task=task(model=large))
    on_host = opened(made).task
    on_gpu = view_of(on_host, facts=replace(on_host.facts, device="cuda:0"))
    monkeypatch.setattr("flame.counting.client_work.REAL_BYTES", 1000)
    found = []
    for each in (on_host, on_gpu):
        counter = WorkCounter(made, each)
        with Products() as computed:
            found.append((counter.plain().loops[0].step.at(10, None).flops, computed.largest))
    assert found == [
        (pytest.approx(found[1][0]), 300 * 300),
        (pytest.approx(found[0][0]), 10 * 300),
    ]
