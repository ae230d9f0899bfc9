"""An ablation says which arm each bar is, and doubts `parts` that other arms have."""

import json

import pytest

import flame
from tests.figures.reading import drawn

pytestmark = pytest.mark.slow
GATE, PLATEAU = {"type": "variance", "threshold": 0.5}, {"type": "plateau", "patience": 1}
ARMS = {
    "A": {"commit": [GATE, {"type": "cap", "max": 4}], "rate": "constant"},
    "B": {"commit": [GATE, PLATEAU, {"type": "cap", "max": 3}], "rate": "constant"},
    "C": {"commit": [GATE, {"type": "cap", "max": 4}]},
    "D": {"commit": [GATE, PLATEAU, {"type": "cap", "max": 4}]},
}


@pytest.fixture(scope="module")
def ablation(tmp_path_factory):
    folder = tmp_path_factory.mktemp("ablation")
    shared = {"baseline": "fluxtune", "clients": 4, "buffer_size": 2, "concurrency": 3}
    for name, fields in ARMS.items():
        flame.run(flame.Condition(stop={"rounds": 2}, **shared, **fields), runs=folder / name)

    def draw(*parts):
        arms = {name: {"dirs": [f"{name}/*_sim"]} for name in ARMS}
        figure = {"family": "ablation", "parts": parts, "measure": "peak"}
        (folder / "figs.yaml").write_text(json.dumps({"arms": arms, "figures": {"one": figure}}))
        return drawn(folder / "figs.yaml", "one")

    return draw


def test_bars_have_their_arms_and_the_caption_their_settings(ablation):
    picture = ablation("plateau", "grad_aware")
    names = [text.get_text() for text in picture.axes[0].get_xticklabels()]
    assert names == ["A\nneither", "B\nplateau", "C\ngrad_aware", "D\nboth"]
    assert picture.caption.endswith(
        "Compared with A, B has commit = [variance, plateau, cap], commit.cap.max = 3."
        " Compared with A, C has rate.type = grad_aware."
        " Compared with A, D has rate.type = grad_aware, commit = [variance, plateau, cap]."
    )


@pytest.mark.parametrize("parts", [("plateau", "grad-aware"), ("cap", "mine"), ("gate", "rate")])
def test_right_parts_and_other_words_are_not_doubted(ablation, parts):
    assert ablation(*parts).warning is None


@pytest.mark.parametrize("first", ["grad_aware", "Grad-aware", "grad aware"])
def test_parts_in_the_other_order_are_doubted(ablation, first):
    warning = ablation(first, "plateau").warning
    assert f"credits `{first}` to B and D, but C and D have it" in warning
    assert "credits `plateau` to C and D, but B and D have it" in warning
