"""Backpropagation with checkpoints gives the same bits, and keeps fewer activations."""

import pytest

from flame.errors import ConfigError
from tests.tasks.text.learners import first_bin, off_start

pytestmark = [pytest.mark.slow, pytest.mark.text]
torch = pytest.importorskip("torch")


@pytest.mark.parametrize("kind", ["bert", "roberta", "distilbert"])
@pytest.mark.parametrize(
    "trainable", ["all", {"type": "lora", "last_layers": 2}, {"type": "adapter", "last_layers": 2}]
)
def test_it_gives_the_same_bits_as_plain_backprop(tiny_learner, kind, trainable):
    learner = tiny_learner(kind, trainable=trainable)
    batch, theta = first_bin(learner), off_start(learner)
    plain, again = (batch.gradient(theta, recompute=recompute) for recompute in (False, True))
    assert [each.tobytes() for each in plain] == [each.tobytes() for each in again]


def test_it_keeps_fewer_activations(tiny_learner):
    learner = tiny_learner(trainable="all")
    batch = first_bin(learner)

    def kept(way: str) -> int:
        sizes = []
        with torch.autograd.graph.saved_tensors_hooks(
            lambda x: sizes.append(x.numel()) or x, lambda x: x
        ):
            batch.forward(way)
        return sum(sizes)

    assert kept("recomputing") < 0.5 * kept("either")


def test_layers_that_share_their_weights_give_the_same_bits(tiny_learner):
    test_it_gives_the_same_bits_as_plain_backprop(tiny_learner, "albert", "all")


def test_a_part_without_layers_is_refused_before_a_run(tiny_learner):
    with pytest.raises(ConfigError, match=r"`method\.checkpointed` doesn't work here"):
        tiny_learner(trainable="head", method={"type": "backprop", "checkpointed": True})
