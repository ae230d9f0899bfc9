"""The network with a cached prefix gives the same bits as the whole one.

It trains exactly the requested parameters.
"""

import numpy as np
import pytest
import torch
import transformers
from pydantic import ValidationError

from flame.errors import ConfigError
from flame.methods.forward_gradient.perturb import MeanOf, Split
from flame.tasks.pytorch import objective
from flame.tasks.text.adapter_modules import first_layer
from flame.tasks.text.network import Network, pool
from flame.tasks.text.pretrained import MINILM, Pretrained, downloaded, locate
from tests.tasks.text.learners import logits, off_start
from tests.tasks.text.networks import count, rows, start_of, theta_of, trainable

pytestmark = pytest.mark.text


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["bert", "roberta", "distilbert"])
@pytest.mark.parametrize("last_layers", [1, 2])
def test_a_network_cut_between_layers_gives_the_same_bits(tiny, kind, last_layers):
    pretrained, (ids, mask) = Pretrained(tiny(kind)), rows()
    network = Network(pretrained, trainable("bitfit", last_layers=last_layers), 4)
    assert network.stage == f"layer {3 - last_layers}"
    theta, whole, head = theta_of(network), pretrained.encoder(), torch.nn.Linear(32, 4)
    held = dict(whole.named_parameters()) | {"head.weight": head.weight, "head.bias": head.bias}
    with torch.no_grad():
        for name, part, shape in network.layout.slices():
            held[name.removeprefix("encoder.")].copy_(theta[part].view(shape))
        features = pool(
            whole(
                input_ids=torch.tensor(ids, dtype=torch.int64), attention_mask=torch.tensor(mask)
            ).last_hidden_state,
            torch.tensor(mask),
        )
        expected = head(features)
        got = logits(network, theta, torch.tensor(network.below(ids, mask)), torch.tensor(mask))
    assert torch.equal(got, expected)


def test_a_network_that_was_saved_before_it_loaded_its_encoder_computes(tiny):
    network, saved = (Network(Pretrained(tiny("bert")), trainable("head"), 4) for _ in range(2))
    vars(saved)["_whole"] = None  # as in a pickle of 0.15
    assert np.array_equal(saved.below(*rows()), network.below(*rows()))


def test_a_head_uses_the_pooled_features_of_the_whole_network(tiny):
    pretrained, (ids, mask) = Pretrained(tiny("bert")), rows()
    network = Network(pretrained, trainable("head"), 4)
    x = network.below(ids, mask)
    assert (network.stage, x.shape) == ("pooled", (5, 32))
    assert network.layout.names == ("head.weight", "head.bias")
    assert not start_of(network).any()
    theta = theta_of(network)
    with torch.no_grad():
        got = logits(network, theta, torch.tensor(x), torch.tensor(mask))
    assert got.numpy() == pytest.approx(
        x @ theta[:128].view(4, 32).numpy().T + theta[128:].numpy(), abs=1e-5
    )


def test_pooling_ignores_padding():
    x, mask = torch.randn(2, 4, 3), torch.tensor([[1, 1, 0, 0], [1, 1, 1, 1]])
    assert torch.allclose(pool(x, mask)[0], x[0, :2].mean(0), atol=1e-6)
    assert torch.allclose(pool(x, mask)[1], x[1].mean(0), atol=1e-6)


def test_with_all_biases_trainable_there_is_no_prefix(tiny):
    network = Network(Pretrained(tiny("bert")), trainable("bitfit"), 4)
    ids, mask = rows()
    assert network.stage == "tokens"
    assert network.below(ids, mask) is ids
    assert logits(network, theta_of(network), torch.tensor(ids), torch.tensor(mask)).shape == (5, 4)
    assert "encoder.embeddings.LayerNorm.bias" in network.layout.names


@pytest.mark.slow
def test_the_initial_theta_has_pretrained_biases_and_a_zero_head(tiny):
    pretrained = Pretrained(tiny("bert"))
    network = Network(pretrained, trainable("bitfit", last_layers=1), 4)
    held = dict(pretrained.encoder().named_parameters())
    for name, part, shape in network.layout.slices():
        expected = (
            np.zeros(shape)
            if name.startswith("head.")
            else held[name.removeprefix("encoder.")].numpy()
        )
        assert np.array_equal(start_of(network)[part].reshape(shape), expected)


class TestCounts:
    """Published counts include the bias of a pooler, which masked mean pooling doesn't need.

    It is subtracted.
    """

    def test_bert_base(self):
        config = transformers.BertConfig()
        assert count("bert", config, "bitfit") == 105_988 - 768
        assert count("bert", config, "head") == 4 * 769

    def test_albert_base_counts_its_shared_layer_once(self):
        config = transformers.AlbertConfig(
            hidden_size=768, num_attention_heads=12, intermediate_size=3072
        )
        assert count("albert", config, "bitfit") == 13_188 - 768

    def test_distilbert_base(self):
        layer = 4 * 768 + 3072 + 768 + 2 * 768
        assert (
            count("distilbert", transformers.DistilBertConfig(), "bitfit")
            == 6 * layer + 768 + 4 * 769
        )
        assert (
            count("distilbert", transformers.DistilBertConfig(), "bitfit", last_layers=2)
            == 2 * layer + 4 * 769
        )

    @pytest.mark.slow
    def test_minilm(self):
        config = transformers.AutoConfig.from_pretrained(locate("minilm").path)
        assert count("bert", config, "bitfit") == 27_268
        assert count("bert", config, "bitfit", last_layers=2, classes=8) == 2 * 4224 + 8 * 385
        assert count("bert", config, "head") == 1_540


class TestErrors:
    """Errors name the wrong value and a remedy."""

    def test_more_layers_than_there_are(self, tiny):
        with pytest.raises(
            ConfigError,
            match=r"`trainable.last_layers` is 4, but the model has 3\nhint: give at most 3",
        ):
            first_layer(Pretrained(tiny("bert")), trainable("bitfit", last_layers=4))

    def test_layers_of_a_model_that_shares_them(self, tiny):
        with pytest.raises(ConfigError, match="layers of a `albert` can't be told apart"):
            first_layer(Pretrained(tiny("albert")), trainable("bitfit", last_layers=1))

    def test_layers_with_a_head_only(self):
        with pytest.raises(ValidationError, match="last_layers"):
            trainable("head", last_layers=2)

    def test_an_unknown_model(self):
        with pytest.raises(
            ConfigError,
            match=r"neither `minilm` nor a directory with a config.json\nhint: give such",
        ):
            locate("./no-such-model")

    def test_a_model_that_cannot_be_downloaded(self, tmp_path, monkeypatch):
        """The hub answers nothing here, so only what this machine has can be used."""
        monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", True)
        assert downloaded(MINILM) == locate("minilm")
        monkeypatch.setattr("huggingface_hub.constants.HF_HUB_CACHE", str(tmp_path))
        with pytest.raises(
            ConfigError,
            match=r"`sentence-transformers/all-MiniLM-L6-v2` can't be downloaded.*\n"
            "hint: fetch it beforehand with `hf download sentence-transformers/all-MiniLM-L6-v2",
        ):
            locate("minilm")


@pytest.mark.slow
@pytest.mark.parametrize(
    "chosen", [trainable("bitfit", last_layers=2), trainable("lora"), trainable("all")]
)
@pytest.mark.parametrize("probes", [1, 3])
def test_only_tensors_that_a_probe_moves_have_a_tangent(tiny_learner, chosen, probes, monkeypatch):
    """The slopes equal those with zero tangents for the other tensors, but cost less."""
    learner = tiny_learner(trainable=chosen)
    task, theta, network = learner.task, off_start(learner), learner.task._network
    some = task.rows("t1")[:4]
    batch = task.objective(some)
    split = Split(shares=4, of=MeanOf(probes=probes))
    seed = split.assign_seed(5, 1)
    drawn = split.draw(seed, network.layout, None)
    share = network.layout.names[split.share(seed, network.layout)]
    seen = []
    plain = objective.jvp
    monkeypatch.setattr(
        objective,
        "jvp",
        lambda f, at, along: (seen.append(at[0].numel()), plain(f, at, along))[1],
    )
    losses, slopes = batch.jvp(theta, drawn)
    assert set(seen) == {
        sum(part.stop - part.start for name, part, _ in network.layout.slices() if name in share)
    }
    gradients = [task.objective(row).gradient(theta)[1] for row in some[:, None]]
    expected = drawn @ np.array(gradients).T
    np.testing.assert_allclose(slopes, expected, rtol=1e-3, atol=1e-5)
    assert losses.tobytes() == batch.losses(theta).tobytes()
