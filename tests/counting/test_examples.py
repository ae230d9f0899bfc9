"""The algorithms that come with flame can be counted."""

import pytest

import flame
from flame.config.experiments import load
from flame.config.layers import Patch
from tests.docs.pages import ROOT

FOLDER = ROOT / "examples" / "algorithms"
EXAMPLES = load(FOLDER / "experiments.yaml")


@pytest.mark.slow
@pytest.mark.parametrize("baseline", EXAMPLES.run_sets["algorithms"].baselines)
def test_an_example_is_priced_without_a_doubt_about_its_counts(baseline, recwarn, monkeypatch):
    monkeypatch.chdir(FOLDER)
    patches = [Patch.parse("hardware=raspberry_pi_5")]
    (resolved,) = EXAMPLES.resolve("algorithms", only=[baseline], patches=patches)
    (row,) = flame.price(resolved.condition).to_dicts()
    forward_flops = 2 * 64 * (64 + 10)
    assert 0.1 < row["flops"] / (row["samples"] * forward_flops) < 30
    assert row["peak_bytes"] < 1200 * 64 * 4  # the data of all clients
    doubts = [str(each.message) for each in recwarn if "count" in str(each.message)]
    assert ["`topk`" in doubt for doubt in doubts] == [True] * (baseline == "stc")
