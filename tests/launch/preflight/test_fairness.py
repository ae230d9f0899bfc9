"""The warning about baselines that do unequal work for one delay."""

import pytest


@pytest.mark.slow
def test_unequal_work_is_warned_of_until_the_remedy_is_taken(flame, sections):
    sections["baselines"]["gated"]["method"] = {"perturb": {"type": "mean_of", "probes": 30}}
    warned = flame("run", "small", "--dry-run")
    assert warned.exit_code == 0
    assert "gated does 20 times the work of plain" in warned.output
    fair = flame("run", "small", "--dry-run", "--set", "delays.per_pass.batch_size=8")
    assert fair.exit_code == 0
    assert "times the work" not in fair.output


def test_more_local_steps_are_paid_for_already(flame, sections):
    sections["baselines"] = {
        "gated": {"method": {"type": "local_sgd", "epochs": 5}},
        "plain": {"method": "fedprox"},
    }
    result = flame("run", "small", "--dry-run")
    assert result.exit_code == 0
    assert "times the work" not in result.output
