"""Runs of 0.15 whose personalized baselines were trained or scored unfairly."""

import pytest

import flame
from flame.store.rundir import RunDir
from tests.methods.personal_loops import LOCAL, Own, OwnPersonal, Sites, simulate
from tests.releases.rewritten import of_release

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:`torch.jit.script` is not")]
UNSEEN = {"eval": {"unseen": 1}, "fine_tune": {"who": "unseen"}}


@pytest.mark.parametrize(
    ("baseline", "settings", "rules"),
    [
        ("fedper", {}, {"personal_examples"}),
        ("apfl", {}, set()),
        ("apfl", {"task": Sites(has_norm=True)}, {"personal_examples"}),
        ("apfl", {"method": LOCAL | {"optimizer": "Adam"}}, {"personal_examples"}),
        ("per_fedavg", {"task": Sites(has_norm=True)}, set()),
        ("per_fedavg", {"method": LOCAL | {"max_grad_norm": 1.0}}, {"personal_examples"}),
        ("per_fedavg", {"fine_tune": {"steps": 1, "epochs": 5}}, {"baseline_tuning"}),
        ("fedbabu", UNSEEN, {"baseline_tuning"}),
        ("fedbabu", {}, set()),
        ("fedbabu", {"method": "fedprox", "fine_tune": {"epochs": 5}}, {"baseline_tuning"}),
        ("fedavg_ft", {"method": Own()}, set()),
        ("fedavg_ft", {"method": OwnPersonal(), "fine_tune": {"epochs": 1}}, {"baseline_tuning"}),
        ("spry_authors", {"method": {"max_grad_norm": 1.0}}, {"spry_clipping"}),
        ("spry_authors", {}, set()),
        pytest.param(
            "fedbn",
            UNSEEN | {"task": Sites(has_norm=True)},
            {"unseen_layers"},
            marks=pytest.mark.warns("no column `unseen`"),
        ),
        ("fedrep", UNSEEN, set()),
    ],
)
def test_which_runs_get_a_note(tmp_path, monkeypatch, baseline, settings, rules):
    monkeypatch.chdir(tmp_path)
    run = simulate(baseline, **settings, stop={"rounds": 1})
    assert not RunDir(run.path).corrections
    assert RunDir(of_release(run, "0.15.0", ["checked_by"])).corrections == rules


def test_a_corrected_row_is_marked_beside_a_new_one(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    old = of_release(simulate("fedper", stop={"rounds": 1}), "0.15.0", ["checked_by"])
    assert "code" not in flame.open_runs(old).table().frame
    new = simulate("fedper", stop={"rounds": 2}).path
    results = flame.open_runs([old, new])
    assert results.table().frame["code"].to_list() == ["earlier code", None]
    with pytest.warns(UserWarning, match="since corrected"):
        labels = results.plot().figure.axes[0].get_legend_handles_labels()[1]
    assert ["earlier code" in label for label in labels] == [True, False]
