"""FFA-LoRA and FlexLoRA on each kind of peft's layers, against clients that are models of peft."""

import pytest
import torch
from peft import LoraConfig, get_peft_model
from torch import nn
from torch.nn.functional import cross_entropy

import flame
from flame.errors import ConfigError
from tests.methods.algorithm.small import PARTS, Small, Y, condition

pytestmark = pytest.mark.filterwarnings("error:`(start|send|fit|combine|evaluate|shares)")
TOKENS = torch.randint(12, (260, 8), generator=torch.Generator().manual_seed(0))
RANKS, LR = (1, 2, 3, 4), 0.2
SHARES = [len(part) / 200 for part in PARTS]
LOCAL = {"lr": LR, "epochs": 2, "batch_size": 100}


def adapted(rank):
    """An embedding, a convolution and a linear layer with LoRA, and a head."""
    torch.manual_seed(0)
    pictures = [nn.Embedding(12, 6), nn.Unflatten(2, (2, 3)), nn.Conv2d(8, 5, 2), nn.Flatten()]
    network = nn.Sequential(*pictures, nn.Linear(10, 7), nn.Tanh(), nn.Linear(7, 4)).double()
    config = LoraConfig(
        r=rank, lora_alpha=2 * rank, target_modules=["0", "2", "4"], modules_to_save=["6"]
    )
    return get_peft_model(network, config)


class Adapted(Small):
    def model(self):
        return adapted(4)

    def train(self):
        return TOKENS[:200], Y[:200]

    def test(self):
        return TOKENS[200:], Y[200:]


def trainable(model):
    return {name: value for name, value in model.named_parameters() if value.requires_grad}


def train(client, rank, weights, frozen=()):
    model = adapted(rank)
    own = trainable(model)
    for name, value in own.items():
        value.data = weights[name].detach()[tuple(map(slice, value.shape))].clone()
    moving = [value for name, value in own.items() if not any(part in name for part in frozen)]
    optimizer = torch.optim.SGD(moving, LR)
    for _ in range(2):
        optimizer.zero_grad()
        cross_entropy(model(TOKENS[PARTS[client]]), Y[PARTS[client]]).backward()
        optimizer.step()
    return {name: value.detach() for name, value in own.items()}


def mean(values):
    return sum(share * value for share, value in zip(SHARES, values, strict=True))


def assert_same_network(run, weights):
    wanted = adapted(4)
    wanted.load_state_dict(weights, strict=False)
    found, wanted, first = (
        nn.utils.parameters_to_vector(model.merge_and_unload().parameters())
        for model in (run.model(), wanted, adapted(4))
    )
    gap = (found - wanted).norm() / (wanted - first).norm()
    print(f"gap {gap:.0e}")
    assert gap <= 1e-5


@pytest.mark.slow
def test_ffa_lora_freezes_the_random_factors():
    run = flame.run(condition(LOCAL, baseline="ffa_lora", task=Adapted()))
    weights, frozen = trainable(adapted(4)), ("lora_A", "lora_embedding_B")
    for _ in range(3):
        replies = [train(client, 4, weights, frozen) for client in range(4)]
        weights = {name: mean([reply[name] for reply in replies]) for name in weights}
    assert_same_network(run, weights)
    assert all(value.any() for value in weights.values()), "every layer has learned"


def test_flexlora_joins_adapters_of_different_ranks():
    run = flame.run(condition(LOCAL | {"ranks": RANKS}, baseline="flexlora", task=Adapted()))
    weights = trainable(adapted(4))
    for _ in range(3):
        replies = [train(client, rank, weights) for client, rank in enumerate(RANKS)]
        for name in [*weights]:
            if "modules_to_save" in name:
                weights[name] = mean([reply[name] for reply in replies])
            elif "_A" in name:
                other = name.replace("_A", "_B")
                products = [reply[other].flatten(1) @ reply[name].flatten(1) for reply in replies]
                u, s, vh = torch.linalg.svd(mean(products))
                weights[name] = vh[:4].reshape(weights[name].shape)
                weights[other] = (u[:, :4] * s[:4]).reshape(weights[other].shape)
    assert_same_network(run, weights)


@pytest.mark.parametrize(
    ("baseline", "task", "message"),
    [
        ("ffa_lora", Small(), "needs a model with LoRA"),
        ("flexlora", Small(), "needs a model with LoRA"),
        ("flexlora", Adapted(), "rank 8, but the model's is 4"),
    ],
)
def test_a_model_without_such_an_adapter_is_refused(baseline, task, message):
    with pytest.raises(ConfigError, match=message):
        flame.run(condition(LOCAL, baseline=baseline, task=task))


BASE, A, B = (
    f"base_model.model.4.{part}.weight"
    for part in ("base_layer", "lora_A.default", "lora_B.default")
)


class Merging(flame.Algorithm):
    """FLoRA for one layer: the adapters go into the frozen weight, and start anew."""

    scale: float = 2.0

    def start(self, server):
        server.state = {BASE: server.model().state_dict()[BASE].clone()}

    def send(self, server, client):
        return server.weights | server.state

    def combine(self, server, replies):
        server.state[BASE] += self.scale * sum(each[B] @ each[A] for each in replies) / len(replies)


@pytest.mark.slow
@pytest.mark.parametrize("rounds", [1, 2])
def test_merged_adapters_are_not_called_untrained(rounds):
    run = flame.run(condition(Merging(**LOCAL), task=Adapted(), stop={"rounds": rounds}))
    assert "untrained" not in str(flame.open_runs(run.path).table())


@pytest.mark.slow
def test_a_frozen_weight_that_stays_is_untrained():
    with pytest.warns(UserWarning, match="scores the untrained model"):
        flame.run(condition(Merging(scale=0, **LOCAL), task=Adapted()))
