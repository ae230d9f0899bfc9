"""The first screen for baselines that extend a shipped one."""

import pytest

pytestmark = pytest.mark.slow


def test_what_a_baseline_inherits_is_not_shown_as_a_difference(flame, sections):
    sections["baselines"]["same"] = {"extends": "fluxtune"}
    sections["baselines"]["waits"] = {"extends": "fluxtune", "dropouts": "wait"}
    study = {"task": "toy", "buffer_size": 2, "concurrency": 2, "stop": {"rounds": 2}, "seeds": [1]}
    sections["run_sets"]["study"] = study | {"baselines": ["fluxtune", "same", "waits"]}
    rows = [line.split() for line in flame("run", "study", "--dry-run").stdout.splitlines()]
    named = [" ".join(row) for row in rows if row[0] in ("dropouts", "fluxtune", "same", "waits")]
    assert named == ["dropouts free", "waits dropouts: wait"]
