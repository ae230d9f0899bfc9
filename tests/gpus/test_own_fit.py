"""A user's own `fit` on a GPU. Without `python -m tests.gpus`, that is only imitated."""

import pytest
import torch

import flame
from tests.gpus import captured, step_calls
from tests.gpus.captured import DEVICE, MOMENTUM, Points, case, gap, train

pytestmark = pytest.mark.usefixtures("gpu")


class OwnFit(flame.Algorithm):
    def fit(self, client):
        for x, y in client.batches():
            client.step(client.loss(client.model(x), y))


class Masking(flame.Algorithm):
    """It ignores the first label of each batch."""

    in_place: bool = False

    def fit(self, client):
        with torch.inference_mode():
            client.log(before=sum(client.loss(client.model(x), y) for x, y in client.batches()))
        for x, drawn in client.batches():
            y = drawn if self.in_place else drawn.clone()
            y[0] = -100
            client.step(client.loss(client.model(x), y))


class TakingOver(flame.Algorithm):
    """It goes on with `optimizer` after two calls of `step`."""

    def fit(self, client):
        for number, (x, y) in enumerate(client.batches()):
            if number == 2:
                client.optimizer.param_groups[0]["lr"] /= 2
            client.step(client.loss(client.model(x), y))


class Transposing(OwnFit):
    def fit(self, client):
        weight = client.model.first.weight
        weight.data = weight.data.T.contiguous().T
        super().fit(client)


ADAMW = {"type": "AdamW", "eps": 0.001}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "kind", "optimizer"),
    [
        (OwnFit, "net", "SGD"),
        (OwnFit, "net", MOMENTUM),
        (OwnFit, "frozen", ADAMW),
        (OwnFit, "sparse embedding", "SGD"),
        (TakingOver, "net", MOMENTUM),
        (TakingOver, "net", ADAMW),
        (Transposing, "net", ADAMW),
    ],
)
def test_the_fused_step_is_torchs_up_to_rounding(method, kind, optimizer):
    of = case(Points(kind=kind), method, optimizer=optimizer)
    assert gap(train(of, DEVICE)[0], train(of, DEVICE, kernels="plain")[0]) < 1e-3


@pytest.mark.slow
def test_labels_that_fit_ignores_do_not_count():
    copied, written = (case(method=Masking, in_place=each) for each in (False, True))
    assert train(written, DEVICE)[0] == train(copied, DEVICE)[0]


@pytest.mark.slow
def test_labels_that_the_data_ignore_do_not_count():
    of = case(captured.PartlyLabelled(), OwnFit)
    ours, plain = train(of, DEVICE)[0], train(case(of.task), DEVICE, kernels="plain")[0]
    assert gap(ours, plain) < 1e-3


def test_a_step_copies_nothing_and_has_few_calls_beside_those_of_a_plain_loop():
    ours = step_calls.of_flame("perceptron", "AdamW", DEVICE)
    assert ours.keys().isdisjoint(step_calls.COPIES)
    theirs = step_calls.of_loop("perceptron", "AdamW", DEVICE)
    # They are the mean of the samples' losses, its gradient, and the copy that is logged.
    assert sum(ours.values()) == sum(theirs.values()) + 3
