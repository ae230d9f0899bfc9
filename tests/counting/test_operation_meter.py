"""The meter against counts by hand."""

import pytest
import torch
from torch import nn
from torch.nn.attention import SDPBackend, sdpa_kernel
from torch.nn.functional import scaled_dot_product_attention

from flame.counting.meta_device import MetaDeviceMode
from flame.counting.operation_meter import WorkMeter, unfused
from flame.tasks.pytorch.flat_weights import is_hollow


def passes(call):
    """Return the FLOPs of the forward pass and of the backward pass."""
    with WorkMeter() as meter:
        call().sum().backward()
    counts = meter.take()
    assert meter.uncounted == set()
    return counts.flops - counts.backward_flops, counts.backward_flops


def inputs(*shape):
    return torch.randn(shape, requires_grad=True)


def test_a_linear_layer():
    layer, forward = nn.Linear(7, 5), 2 * 3 * 4 * 7 * 5
    assert passes(lambda: layer(inputs(3, 4, 7))) == (forward, 2 * forward)
    assert passes(lambda: layer(torch.randn(3, 4, 7))) == (forward, forward)
    layer.requires_grad_(False)
    assert passes(lambda: layer(inputs(3, 4, 7))) == (forward, forward)


@pytest.mark.parametrize("groups", [1, 2, 6])
def test_a_convolution_in_groups(groups):
    layer = nn.Conv2d(6, 12, 3, stride=2, padding=1, groups=groups)
    forward = 2 * (2 * 12 * 5 * 5) * (6 // groups * 3 * 3)
    assert passes(lambda: layer(inputs(2, 6, 10, 10))) == (forward, 2 * forward)
    assert passes(lambda: layer(torch.randn(2, 6, 10, 10))) == (forward, forward)


def test_a_transposed_convolution_and_one_of_sequences():
    up, forward = nn.ConvTranspose2d(4, 6, 2, stride=2), 2 * (3 * 4 * 5 * 5) * (6 * 2 * 2)
    assert passes(lambda: up(inputs(3, 4, 5, 5))) == (forward, 2 * forward)
    along, forward = nn.Conv1d(4, 6, 3), 2 * (3 * 6 * 8) * (4 * 3)
    assert passes(lambda: along(inputs(3, 4, 10))) == (forward, 2 * forward)


@pytest.mark.slow
@pytest.mark.parametrize("is_fused", [True, False])
@pytest.mark.parametrize(("kind", "gates"), [(nn.LSTM, 4), (nn.GRU, 3)])
def test_recurrent_layers(kind, gates, is_fused, monkeypatch):
    monkeypatch.setattr(torch.backends.mkldnn, "enabled", is_fused)
    layers = kind(5, 7, num_layers=2, bidirectional=True)
    state = (inputs(4, 3, 7), inputs(4, 3, 7)) if kind is nn.LSTM else inputs(4, 3, 7)
    forward = 2 * 11 * 3 * 2 * gates * 7 * ((5 + 7) + (14 + 7))
    assert passes(lambda: layers(inputs(11, 3, 5), state)[0]) == (forward, 2 * forward)


@pytest.mark.parametrize("backend", [SDPBackend.FLASH_ATTENTION, SDPBackend.MATH])
def test_attention(backend):
    query, key, value = inputs(2, 3, 5, 8), inputs(2, 3, 9, 8), inputs(2, 3, 9, 8)
    forward = 2 * (2 * 2 * 3 * 5 * 9 * 8)
    with sdpa_kernel(backend):
        found = passes(lambda: scaled_dot_product_attention(query, key, value))
    assert found == (forward, 2 * forward)


def test_the_fast_path_of_a_transformer_layer_hides_nothing():
    layer = nn.TransformerEncoderLayer(8, 2, 16, batch_first=True).eval()
    with torch.no_grad(), unfused(), WorkMeter() as meter:
        layer(torch.randn(3, 5, 8))
    assert meter.take().flops == 3 * (2 * 5 * (4 * 8 * 8 + 2 * 8 * 16) + 4 * 5 * 5 * 8)


def test_bytes_are_those_read_and_written():
    table, x = torch.randn(1000, 4), torch.randn(10, 4)
    with WorkMeter() as meter:
        x + x[:1].expand(10, 4)
        assert meter.take().amounts == {"elementwise.bytes": 4 * 84, "elementwise.calls": 1}
        nn.functional.embedding(torch.tensor([1, 2]), table)
        assert meter.take().amounts["copy.bytes"] == 16 + 2 * 32


@pytest.mark.parametrize("optimizer", [torch.optim.SGD, torch.optim.SparseAdam])
@pytest.mark.parametrize("layer", [nn.Embedding, nn.EmbeddingBag])
def test_a_sparse_step_costs_the_same_in_any_table(layer, optimizer):
    def second_step(rows):
        table, meter = layer(rows, 4, sparse=True), WorkMeter()
        update = optimizer(table.parameters(), lr=0.1)
        for _ in range(2):
            meter.take()
            with meter:
                table(torch.tensor([[1, 2], [2, 5]])).sum().backward()
                update.step()
                update.zero_grad()
        assert not meter.uncounted
        return meter.take().amounts

    assert second_step(10) == second_step(10_000)


def test_the_peak_is_that_of_the_tensors_alive_at_once():
    held = torch.zeros(100)
    with WorkMeter([held, held[:10]]) as meter:
        first = torch.ones(1000)
        second = first + 1
        del first, second
        torch.ones(1500)
    assert meter.take().peak_bytes == 4 * 2100
    assert meter.take().peak_bytes == 4 * 100


def test_an_unknown_operation_is_named():
    with WorkMeter() as meter:
        torch.linalg.svd(torch.randn(4, 4))
    assert meter.uncounted == {"_linalg_svd"}


def test_a_hollow_model_counts_as_a_real_one():
    def count():
        layer = nn.TransformerEncoderLayer(160, 2, 320, dropout=0.0, batch_first=True)
        model = nn.Sequential(nn.Embedding(900, 160), layer, nn.LSTM(160, 160, batch_first=True))
        with WorkMeter(model.parameters()) as meter:
            model(torch.ones(3, 50, dtype=torch.int64))[0].sum().backward()
        return meter.take(), is_hollow(layer.linear1.weight.grad)

    real, _ = count()
    with MetaDeviceMode(real_bytes=0).entered():
        hollow, was_skipped = count()
    assert was_skipped
    assert hollow.flops == real.flops
    assert hollow.peak_bytes == pytest.approx(real.peak_bytes, rel=0.05)
