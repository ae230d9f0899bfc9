"""LoRA and adapters: numbers of parameters, initial function, and the prefix cache."""

import numpy as np
import pytest
from pydantic import ValidationError

from flame.core.computations import Evaluate, Work
from flame.core.rng import derive
from flame.methods.forward_gradient.estimators import CentralDifference, ForwardAd
from flame.runtime.compute.learner_setup import open_learner
from flame.tasks.text import Trainable
from flame.tasks.text.pretrained import Pretrained, locate
from flame.vectors import tensor

pytestmark = pytest.mark.text
torch = pytest.importorskip("torch")
transformers = pytest.importorskip("transformers")

from torch.func import functional_call  # noqa: E402

from flame.tasks.text.adapter_modules import insert_modules  # noqa: E402
from flame.tasks.text.network import Classifier, Network  # noqa: E402
from tests.tasks.text.learners import (  # noqa: E402
    first_bin,
    logits,
    off_start,
)
from tests.tasks.text.networks import count, rows, start_of, theta_of, trainable  # noqa: E402

KINDS, PARTS = ("bert", "roberta", "distilbert"), ("lora", "adapter", "all")


def whole_logits(pretrained: Pretrained, network: Network, chosen: Trainable, theta, ids, mask):
    """Return the output of the network without a cut."""
    whole = Classifier(
        insert_modules(pretrained.encoder(), pretrained, chosen),
        torch.nn.Linear(32, 4),
        from_ids=True,
    ).eval()
    values = {name: theta[part].view(shape) for name, part, shape in network.layout.slices()}
    with torch.no_grad():
        return functional_call(
            whole, values, (torch.tensor(ids, dtype=torch.int64), torch.tensor(mask))
        )


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("part", PARTS)
@pytest.mark.parametrize("last_layers", [0, 1, 2])
def test_the_cut_network_gives_the_same_bits(tiny, kind, part, last_layers):
    pretrained = Pretrained(tiny(kind))
    chosen = trainable(part, last_layers=last_layers)
    (ids, mask) = rows()
    network = Network(pretrained, chosen, 4)
    stage = "feed-forward" if part == "adapter" and kind != "distilbert" else "layer"
    assert network.stage == (f"{stage} {3 - last_layers}" if last_layers else "tokens")
    theta = theta_of(network)
    with torch.no_grad():
        got = logits(network, theta, torch.tensor(network.below(ids, mask)), torch.tensor(mask))
    assert torch.equal(got, whole_logits(pretrained, network, chosen, theta, ids, mask))


@pytest.mark.slow_except("adapter-roberta")
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("part", PARTS)
def test_the_initial_network_equals_the_pretrained_one(tiny, kind, part):
    pretrained, (ids, mask) = Pretrained(tiny(kind)), rows()
    network, plain = (
        Network(pretrained, trainable(each, last_layers=2), 4) for each in (part, "bitfit")
    )
    found = []
    for each in (network, plain):
        theta = torch.tensor(start_of(each))
        theta[-132:] = torch.linspace(-1, 1, 132)  # a head that sees something
        with torch.no_grad():
            found.append(
                logits(each, theta, torch.tensor(each.below(ids, mask)), torch.tensor(mask))
            )
    assert torch.equal(*found)


def test_the_random_matrix_depends_on_the_seed(tiny):
    pretrained, chosen = Pretrained(tiny("bert")), trainable("lora", last_layers=1)
    one, again, other = (Network(pretrained, chosen, 4, seed) for seed in (1, 1, 2))
    assert np.array_equal(start_of(one), start_of(again))
    assert not np.array_equal(start_of(one), start_of(other))
    for name, part, shape in one.layout.slices():
        values = start_of(one)[part]
        assert np.any(values) == ("down.weight" in name)
        if "down.weight" in name:
            assert np.abs(values).max() <= 1 / np.sqrt(shape[1])
            assert np.unique(values).size > 0.99 * values.size


class TestCounts:
    """Published counts, and those in the table of `flame.tasks.text.adapter_modules`."""

    @pytest.mark.parametrize(("classes", "expected"), [(4, 450_340), (10, 454_954), (2, 448_802)])
    def test_distilbert_adapter_with_reduction_16(self, classes, expected):
        assert (
            count("distilbert", transformers.DistilBertConfig(), "adapter", classes, width=48)
            == expected
        )

    def test_bert_base_adapter_with_reduction_16(self):
        assert count("bert", transformers.BertConfig(), "adapter", width=48) == 897_604

    def test_minilm(self):
        config = transformers.AutoConfig.from_pretrained(locate("minilm").path)
        assert count("bert", config, "adapter", last_layers=1) == 8_076
        assert count("bert", config, "adapter") == 6 * (2 * 8 * 384 + 8 + 384) + 1_540
        assert count("bert", config, "lora", last_layers=2) == 2 * 4 * 8 * 384 + 1_540
        assert count("bert", config, "lora", last_layers=1, r=2) == 4 * 2 * 384 + 1_540
        assert count("bert", config, "all") == 22_565_376 + 1_540


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["bert", "distilbert"])
@pytest.mark.parametrize("part", PARTS)
def test_cached_and_uncached_give_the_same_bits_and_slopes_agree(tiny_learner, kind, part):
    kept, computed = (
        tiny_learner(kind, trainable={"type": part, "last_layers": 1}, prefix_cache=cache)
        for cache in (True, False)
    )
    weights = {"theta": tensor(off_start(kept))}
    for request in (Work("t2", 1, 3, derive(1, "probe"), weights), Evaluate(1, weights)):
        first, read, fresh = (learner.run(request) for learner in (kept, kept, computed))
        assert first == read == fresh
    assert kept.counts()["prefix_hits"] > 0
    batch, start = first_bin(kept), off_start(kept)
    v = np.random.default_rng(1).standard_normal((1, start.size)) / np.sqrt(start.size)
    back = batch.gradient(start)[1].astype(np.float64) @ v[0]
    assert batch.jvp(start, v)[1].mean() == pytest.approx(back, rel=1e-3, abs=1e-6)
    assert CentralDifference(h="auto").measure(batch, start, v).d[0] == pytest.approx(
        back, rel=5e-2, abs=1e-3
    )


@pytest.mark.slow
def test_the_adapter_of_minilm_is_cut_in_the_middle_of_a_layer(text_condition):
    learner = open_learner(
        text_condition(trainable={"type": "adapter", "last_layers": 1}, method="backprop")
    )
    assert learner.facts.layout.size == 8_076
    assert first_bin(learner).inputs()[0].shape == (8, 16, 2 * 384)


class TestErrors:
    """Errors name the wrong value and a remedy."""

    @pytest.mark.parametrize(
        ("part", "key"), [("adapter", "r"), ("bitfit", "alpha"), ("lora", "width")]
    )
    def test_a_key_of_another_part(self, part, key):
        with pytest.raises(ValidationError, match=key):
            trainable(part, **{key: 3})


class TestProbesAtOnce:
    """vmap over P probes gives the slopes of a loop, up to rounding.

    The bits depend only on (P, chunk).
    """

    @pytest.fixture
    def objective(self, tiny_learner):
        def make(part: str):
            learner = tiny_learner(
                trainable={"type": part} | ({} if part == "head" else {"last_layers": 2})
            )
            return first_bin(learner), off_start(learner)

        return make

    @pytest.mark.slow
    @pytest.mark.parametrize("part", ["head", "bitfit", "lora", "adapter", "all"])
    def test_they_equal_the_loop(self, objective, part):
        batch, theta = objective(part)
        probes = np.random.default_rng(3).standard_normal((7, theta.size))
        loop, *others, whole = (
            ForwardAd(chunk=chunk).measure(batch, theta, probes) for chunk in (1, 2, 3, 7, 9, None)
        )
        for got in (*others, whole):
            assert got.d == pytest.approx(loop.d, rel=1e-4, abs=1e-4 * np.abs(loop.d).max())
            assert np.array_equal(got.losses, loop.losses)
            assert got.passes == 7
        assert np.array_equal(others[-1].d, whole.d)

    @pytest.mark.slow
    def test_a_loop_takes_each_probe_alone(self, objective):
        batch, theta = objective("bitfit")
        probes = np.random.default_rng(3).standard_normal((3, theta.size))
        alone = [ForwardAd().measure(batch, theta, probe[None]).d[0] for probe in probes]
        assert ForwardAd(chunk=1).measure(batch, theta, probes).d.tolist() == alone

    @pytest.mark.slow
    def test_earlier_computations_do_not_change_the_result(self, objective):
        batch, theta = objective("adapter")
        probes = np.random.default_rng(3).standard_normal((5, theta.size))
        first, _, again = (
            ForwardAd(chunk=chunk).measure(batch, theta, probes).d for chunk in (4, 2, 4)
        )
        assert np.array_equal(again, first)
