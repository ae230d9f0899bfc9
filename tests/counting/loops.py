"""Ways to write the work of FedAvg: one gradient for each batch that a client is allowed."""

from copy import deepcopy
from itertools import islice

import torch
from torch.func import functional_call, grad_and_value
from torch.nn.functional import cross_entropy, linear

import flame


def by_hand(weights, x):
    first, first_bias, second, second_bias = weights.values()
    return linear(linear(x, first, first_bias).relu(), second, second_bias)


@torch.no_grad()
def descend(model):
    for weight in model.parameters():
        weight.sub_(weight.grad, alpha=0.01)
    model.zero_grad()


def adapted(client, x, y):
    weights = client.parameters
    slopes = torch.autograd.grad(cross_entropy(client.model(x), y), [*weights.values()])
    return {name: weights[name] - 0.01 * each for name, each in zip(weights, slopes, strict=True)}


def in_pairs(batches):
    return ((batch, next(batches, batch)) for batch in batches)


def per_fedavg(client, steps):
    for support, (x, y) in in_pairs(client.batches()):
        client.step(client.loss(functional_call(client.model, adapted(client, *support), x), y))


def per_fedavg_by_hand(client, steps):
    for support, (x, y) in in_pairs(client.batches()):
        client.step(cross_entropy(by_hand(adapted(client, *support), x), y))


def accumulating(client, steps):
    batches = [*client.batches()]
    for start in range(0, steps, 4):
        client.step(sum(client.loss(client.model(x), y) for x, y in batches[start : start + 4]))


def one_large_batch(client, steps):
    x, y = map(torch.cat, zip(*client.batches(), strict=True))
    client.step(cross_entropy(client.model(x), y))


def in_two_parts(client, steps):
    for x, y in client.batches():
        first = client.loss(client.model(x[:1]), y[:1])
        client.step(first + cross_entropy(client.model(x[1:]), y[1:]))


def reused_batch(client, steps):
    x, y = next(client.batches())
    for _ in range(steps):
        (loss := cross_entropy(client.model(x), y)).backward()
        descend(client.model)
    client.log(loss=loss)


def reused_batch_by_hand(client, steps):
    x, y = next(client.batches())
    for _ in range(steps):
        (loss := cross_entropy(by_hand(client.parameters, x), y)).backward()
        descend(client.model)
    client.log(loss=loss)


def two_views(client, steps):
    for x, y in islice(client.batches(), max(1, steps // 2)):
        client.step(client.loss(client.model(x) + client.model(1.1 * x), y))


def on_a_copy(client, steps):
    copy = deepcopy(client.model)
    for step, (x, y) in enumerate(client.batches()):
        (loss := cross_entropy(copy(x), y)).backward()
        descend(copy)
        if step == 0:
            client.log(loss=loss)
    client.model.load_state_dict(copy.state_dict())


def layer_by_layer(client, steps):
    for x, y in [*client.batches()]:
        outputs = client.model[2](client.model[:2](x))
        client.step(client.loss(2 * outputs[:1], y[:1]))


def transformed(client, steps):
    def loss_of(weights, x, y):
        return client.loss(functional_call(client.model, weights, x), y)

    weights = client.weights()
    for step, (x, y) in enumerate(client.batches()):
        slopes, loss = grad_and_value(loss_of)(weights, x, y)
        weights = {name: weights[name] - 0.01 * slopes[name] for name in weights}
        if step == 0:
            client.log(loss=loss)
    client.load(weights)


def unseen(client, steps):
    weights = {name: each.requires_grad_() for name, each in client.weights().items()}
    x, y = next(client.batches())
    for _ in range(steps):
        (loss := cross_entropy(by_hand(weights, x), y)).backward()
    client.log(loss=loss)
    client.load({name: each - 0.01 * each.grad for name, each in weights.items()})


def sample_by_sample(client, steps):
    for x, y in client.batches():
        for row, label in zip(x, y, strict=True):
            (loss := cross_entropy(client.model(row), label)).backward()
        descend(client.model)
        client.log(loss=loss)


def adapted_in_a_transform(client, steps):
    def loss_of(weights, x, y):
        return client.loss(by_hand(weights, x), y)

    for support, (x, y) in in_pairs(client.batches()):
        slopes, _ = grad_and_value(loss_of)(client.weights(), *support)
        weights = {name: each - 0.01 * slopes[name] for name, each in client.parameters.items()}
        client.step(client.loss(functional_call(client.model, weights, x), y))


LOOPS = {
    loop.__name__: loop
    for loop in (
        per_fedavg,
        per_fedavg_by_hand,
        accumulating,
        one_large_batch,
        in_two_parts,
        reused_batch,
        reused_batch_by_hand,
        two_views,
        on_a_copy,
        layer_by_layer,
        transformed,
        unseen,
        sample_by_sample,
        adapted_in_a_transform,
    )
}


class Written(flame.Algorithm):
    way: str = "per_fedavg"

    def fit(self, client):
        LOOPS[self.way](client, self.steps)
