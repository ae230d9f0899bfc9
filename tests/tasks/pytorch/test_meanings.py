"""Keys of partitions, masks of graphs, autocast, and samples of different sizes."""

from copy import deepcopy
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from torch import nn

import flame
from flame.core.computations import Work
from flame.examples.recipes.graphs import Communities, GraphSage, communities
from flame.runtime.compute.learner_setup import open_learner
from flame.system.warning import Refusal
from flame.tasks.pytorch.data.graph_masks import masked_labels
from flame.tasks.pytorch.data.partitioning import by_owner
from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.model import Arguments
from flame.vectors import vector
from tests.refusals import assert_refused

X = torch.randn(24, 4, generator=torch.Generator().manual_seed(0))
Y = X[:, :3].argmax(1)


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def condition(task, method="local_sgd", **fields):
    sizes = dict.fromkeys(("clients", "buffer_size", "concurrency"), 2)
    return flame.Condition(task=task, method=method, stop={"rounds": 2}, **sizes, **fields)


def weights(model):
    return nn.utils.parameters_to_vector(model.parameters()).detach()


def first_model(model, of):
    theta = torch.tensor(vector(open_learner(of).facts.init["theta"]))
    nn.utils.vector_to_parameters(theta, model.parameters())
    return model


# ---- partitions


@pytest.mark.parametrize("spell", [int, str, np.int64, float, "{:03}".format, "site_{}".format])
@pytest.mark.parametrize("first", [0, 1])
def test_keys_go_by_their_numbers(spell, first):
    saved = {spell(client + first): [client] for client in sorted(range(12), key=str)}
    assert np.concatenate(by_owner(saved, 12, 12)).tolist() == [*range(12)]


@pytest.mark.parametrize("keys", [["b", "a", "0"], ["1", "0", 1], ["pi_3", "", "nano_1"]])
def test_other_keys_keep_their_order(keys):
    saved = {key: [row] for row, key in enumerate(keys)}
    assert np.concatenate(by_owner(saved, 3, 3)).tolist() == [0, 1, 2]


def test_a_partition_of_more_clients_names_their_number():
    assert_refused(lambda: by_owner([[0], [1], [2]], 3, 2), "`clients: 3`")


# ---- graphs


@pytest.mark.slow
def test_node_classification_trains_and_scores_the_nodes_of_its_masks():
    of = condition(Communities(), flame.FedAvg(lr=0.5))
    run, model, graphs = flame.run(of), first_model(GraphSage(), of), [*map(communities, (0, 1))]
    for _ in range(2):  # with one step each, FedAvg follows the mean gradient
        losses = [
            nn.functional.cross_entropy(model(each)[each.train_mask], each.y[each.train_mask])
            for each in graphs
        ]
        model.zero_grad()
        (sum(losses) / 2).backward()
        torch.optim.SGD(model.parameters(), 0.5).step()
    assert torch.allclose(weights(run.model()), weights(model), atol=1e-6)
    hits = torch.cat([(model(each).argmax(1) == each.y)[each.test_mask] for each in graphs])
    assert run.curve()["score"][-1] == pytest.approx(hits.double().mean().item())


class OwnLoss(Communities):
    def loss(self, outputs, y):
        return nn.functional.cross_entropy(outputs, y, label_smoothing=0.1)


class MaskedByHand(OwnLoss):
    def client_train(self, client):
        return [self.labelled(communities(client), "train_mask")]

    def client_test(self, client):
        return [self.labelled(communities(client), "test_mask")]

    def labelled(self, graph, mask):
        return SimpleNamespace(**vars(graph) | {"y": graph.y.where(vars(graph)[mask], -100)})


class ManySplits(Communities):
    def client_train(self, client):
        graph = communities(client)
        graph.train_mask = graph.train_mask[:, None].expand(-1, 10)
        return graph

    def client_test(self, client):
        return [communities(client), communities(client)]


class WithMask(GraphSage):
    def forward(self, graph):
        return super().forward(graph), graph.train_mask, graph.test_mask


class MaskedInItsLoss(Communities):
    def model(self):
        return WithMask()

    def loss(self, outputs, y):
        return nn.functional.cross_entropy(outputs[0][outputs[1]], y[outputs[1]])

    def metrics(self, outputs, y):
        return {"accuracy": (outputs[0].argmax(1) == y)[outputs[2]].float().mean()}


@pytest.mark.slow_except("OwnLoss-kinds0")
@pytest.mark.parametrize(
    ("task", "kinds"),
    [(OwnLoss, [Refusal] * 2), (ManySplits, [str]), (MaskedByHand, []), (MaskedInItsLoss, [])],
)
def test_a_task_that_uses_the_labels_of_another_mask_is_refused(task, kinds):
    said = open_learner(condition(task())).task.warnings()
    assert [type(each) for each in said if "mask" in str(each)] == kinds


class SplitByHand(Communities):
    def client_train(self, client):
        graph = communities(client)
        graph.y = graph.y.where(torch.arange(len(graph.y)) % 2 == 0, -100)
        return [graph]


def test_a_mask_over_a_split_by_hand_gets_a_warning():
    [said] = open_learner(condition(SplitByHand())).task.warnings()
    assert "its graph's mask leaves out more" in str(said)


@pytest.mark.parametrize("holder", [dict, lambda masks: SimpleNamespace(ndata=masks)])
def test_a_mask_is_also_found_among_several_inputs(holder):
    x = Arguments([X, holder({"val_mask": torch.tensor([True, False])})])
    assert masked_labels(Samples(x, torch.tensor([1, 2]), 1), "validation").tolist() == [1, -100]


# ---- autocast


class Small(flame.Task):
    def model(self):
        return nn.Sequential(nn.Sequential(nn.Linear(4, 8), nn.ReLU()), nn.Linear(8, 3))

    def train(self):
        return X[:16], Y[:16]

    def test(self):
        return X[16:], Y[16:]


class Calling(flame.Algorithm):
    way: str

    def fit(self, client):
        model = client.model
        for x, y in client.batches():
            ways = {
                "outputs": lambda x, y=y: client.outputs(x, y),
                "model": model,
                "forward": model.forward,
                "parts": lambda x: model[1](model[0](x)),
            }
            client.step(client.loss(ways[self.way](x), y))


@pytest.mark.slow_except("forward")
@pytest.mark.parametrize("way", ["model", "forward", "parts"])
def test_autocast_covers_the_model_however_it_is_called(way):
    def trained(way, autocast):
        learner = open_learner(condition(Small(autocast=autocast), Calling(way=way)))
        return learner.run(Work("t0", 0, 0, 1, dict(learner.facts.init))).sent["delta"]

    assert trained(way, "bfloat16") == trained("outputs", "bfloat16") != trained(way, None)


def is_rounded(values):
    return values.dtype == torch.float32 and torch.equal(values, values.bfloat16().float())


class Checking(flame.Algorithm):
    def fit(self, client):
        with pytest.raises(RuntimeError):
            client.model(X[:, :1])
        copies = [client.frozen_copy()(X), deepcopy(client.model)(X)]
        client.log(copies=all(map(is_rounded, copies)), own=is_rounded(nn.Linear(4, 3)(X)))
        return super().fit(client)

    def evaluate(self, server):
        return {"server": float(is_rounded(server.model()(X)))}


@pytest.mark.slow
def test_autocast_covers_copies_of_the_model_and_nothing_else():
    run = flame.run(condition(Small(autocast="bfloat16"), Checking()))
    last = run.curve().row(-1, named=True)
    assert (last["train_copies"], last["train_own"], last["server"]) == (1, 0, 1)
    assert not is_rounded(run.model()(X))


# ---- samples of different sizes


def signal(length):
    x = X[:length].T
    return x, x[:3].argmax(0)


class Signals(flame.Task):
    is_trained_ragged: bool = True

    def model(self):
        return nn.Conv1d(4, 3, 3, padding=1)

    def train(self):
        samples = [signal(3 + 2 * each * self.is_trained_ragged) for each in range(6)]
        return [x for x, _ in samples], [y for _, y in samples]

    def test(self):
        return [signal(length) for length in (4, 20, 12)]

    def validation(self):
        return [signal(length) for length in (6, 8, 10)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_trained_ragged", "trained", "tested"), [(True, 1, None), (True, 1, 1), (False, 2, 1)]
)
def test_with_batches_of_one_samples_may_differ_in_size(is_trained_ragged, trained, tested):
    task = Signals(is_trained_ragged=is_trained_ragged)
    run = flame.run(condition(task, flame.FedAvg(batch_size=trained), eval={"batch_size": tested}))
    outputs = torch.cat([run.model()(x).T for x, _ in task.test()])
    y, last = torch.cat([y for _, y in task.test()]), run.curve().row(-1, named=True)
    assert last["score"] == pytest.approx((outputs.argmax(1) == y).double().mean().item())
    assert last["loss"] == pytest.approx(nn.functional.cross_entropy(outputs, y).item())


class Scored(Signals):
    def metrics(self, outputs, y):
        return {"hits": (outputs.argmax(1) == y)[y >= 0].double().mean()}


def test_larger_batches_are_refused_and_padding_is_pointed_out():
    assert_refused(
        lambda: open_learner(condition(Signals(), eval={"batch_size": 1})), "`batch_size` of 1"
    )
    (said,) = open_learner(condition(Scored(), flame.FedAvg(batch_size=1))).task.warnings()
    assert "`metrics` gets them padded" in str(said)


# ---- labels


class Unnamed(Small):
    def train(self):
        return {"img": X, "fine_label": Y, "coarse_label": Y // 2}

    test = train


@pytest.mark.parametrize("partition", ["uniform", "dirichlet"])
def test_a_refusal_for_missing_labels_lists_the_columns(partition):
    of = condition(Unnamed(), partition=partition)
    assert_refused(lambda: open_learner(of), "img, fine_label, coarse_label")
