"""Private runs under the accounting of 0.13 keep their epsilon, apart from new ones."""

import pytest

import flame
from flame.store.rundir import RunDir
from tests.releases.rewritten import condition, of_release
from tests.store.other_code import edited_flame

pytestmark = pytest.mark.slow


def private(rate=None, noise=1.0, **settings):
    sampled = {"select": {"type": "poisson", "rate": rate}} if rate else {}
    return condition(aggregate={"type": "dp", "noise_multiplier": noise}, **sampled, **settings)


@pytest.mark.parametrize(
    ("settings", "is_touched"),
    [
        ({"rate": 0.1}, True),
        ({"rate": 0.1, "deadline_s": 99}, False),
        ({"rate": 0.5, "clients": 60}, False),
        ({"noise": 200}, True),
        ({}, False),
    ],
)
def test_only_runs_with_another_epsilon_or_model_are_touched(settings, is_touched, tmp_path):
    old = RunDir(of_release(flame.run(private(**settings), runs=tmp_path), "0.13.0"))
    assert old.corrections == ({"privacy_bound"} if is_touched else set())


@pytest.mark.parametrize(("noise", "found"), [(1, set()), (200, {"privacy_bound"})])
def test_what_a_first_model_has_spent_hides_no_change_of_orders(noise, found, tmp_path):
    first = flame.run(private(noise=noise), runs=tmp_path).path / "model.safetensors"
    second = flame.run(private(noise=noise, start_from=str(first)), runs=tmp_path)
    assert RunDir(of_release(second, "0.13.0")).corrections == found


def test_no_row_has_both_accountings(tmp_path):
    old = flame.run(private(0.1, seed=1), runs=tmp_path)
    spent = old.curve()["epsilon"][-1]
    of_release(old, "0.13.0")
    assert flame.open_runs(tmp_path).table().frame["epsilon_mean"].to_list() == [spent]
    flame.run(private(0.1, seed=2), runs=tmp_path)
    assert flame.open_runs(tmp_path).table().frame["seeds"].to_list() == [1]


def test_an_interrupted_run_begins_again_only_with_a_warning(tmp_path):
    old = of_release(flame.run(private(0.1), runs=tmp_path), "0.13.0")
    (old / "verdict.json").unlink()
    (old / "checkpoint").touch()
    with pytest.warns(UserWarning, match="computed again.*privacy_bound"):
        assert flame.run(private(0.1), runs=tmp_path, resume=True).path != old


def test_a_finished_run_is_made_again_with_a_warning(tmp_path):
    away = {"availability": {"trace": "syn_20"}}
    with edited_flame():
        old = of_release(flame.run(private(0.1, **away), runs=tmp_path), "0.13.0")
    with pytest.warns(UserWarning, match="computed again.*privacy_bound.*doesn't add up") as said:
        assert flame.run(private(0.1, **away), runs=tmp_path, resume=True).path != old
    assert not any("to keep it" in str(each.message) for each in said)
