"""The study of examples/phones, and the work of language models against a count by hand."""

import pytest

import flame
from flame.config.experiments import load
from flame.config.fleet.device_files import read_group
from flame.config.layers import Patch
from tests.docs.pages import ROOT

STUDY = ROOT / "examples" / "phones" / "experiments.yaml"
LAYER = 32 * (2 * (4 * 384 * 384 + 2 * 384 * 1536) + 4 * 32 * 384)
"""FLOPs of one of MiniLM's six layers, for a text of 32 tokens."""


def priced(baseline, *changes):
    patches = [*map(Patch.parse, changes)]
    resolved = load(STUDY).resolve("little-memory", only=[baseline], seeds=[1], patches=patches)
    return flame.price(resolved[0].condition)


@pytest.mark.slow
@pytest.mark.text
def test_a_device_has_no_cached_layers_and_no_gradient_for_its_probes(monkeypatch):
    monkeypatch.chdir(ROOT)
    prices = priced("fwdllm", "task.trainable=head", "kernels=float32")
    assert prices["flops"][0] == pytest.approx(2 * 8 * 6 * LAYER, rel=1e-3)
    assert prices["peak_bytes"][0] > 4 * 22e6


@pytest.mark.slow
@pytest.mark.text
def test_only_the_large_batch_is_too_large_for_most_phones(monkeypatch):
    monkeypatch.chdir(ROOT)
    assert priced("fedavg_lora")["fits"].all()
    assert priced("fedavg_lora_32")["fits"].to_list() == [False] * 4 + [True] * 4


def test_its_sweeps_tune_every_baseline():
    registry = load(STUDY)
    tuned = {
        name for sweep in ("backprop", "forward") for name in registry.sweeps[f"{sweep}-rates"].only
    }
    baselines = registry.run_sets["little-memory"].baselines
    assert tuned == {name.removesuffix("_8x") for name in baselines}


def test_the_accelerated_phones_differ_only_in_speed():
    fast = read_group(str(STUDY.with_name("accelerated.yaml")))
    for one, usual in zip(fast, read_group("small_phones"), strict=True):
        assert one.speed == pytest.approx(8 * usual.speed)
        assert (one.share, one.memory_gb, one.watts) == (usual.share, usual.memory_gb, usual.watts)


@pytest.mark.slow
@pytest.mark.text
def test_long_texts_need_the_memory_that_the_page_gives(monkeypatch):
    monkeypatch.chdir(ROOT)
    (resolved,) = load(STUDY).resolve("long-texts", only=["fedavg_lora_1"])
    megabytes = flame.price(resolved.condition)["peak_bytes"][0] / 1e6
    assert megabytes == pytest.approx(137, rel=0.05)
