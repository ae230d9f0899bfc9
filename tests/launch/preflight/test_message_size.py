"""A real run is refused at once if a message would be too large, and only then."""

import pytest

import flame
from flame.errors import ConfigError
from flame.launch.preflight.checks.message_size import oversized_message
from flame.real.transport import chunks
from flame.runtime.compute.learner_setup import open_learner

TASK = {"type": "toy", "features": 999, "classes": 10, "samples": 8}
"""10 000 values of 8 bytes."""


@pytest.fixture(autouse=True)
def small_messages(monkeypatch):
    monkeypatch.setattr(chunks, "OPEN_BYTES", 2 * 100_000)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fields", "says"),
    [
        ({}, None),
        ({"task": TASK | {"classes": 20}}, "the weights"),
        ({"task": TASK | {"classes": 20}, "payload": {"wire_dtype": "bf16"}}, None),
        ({"method": "scaffold"}, "an update"),
        # Its control variate is never rounded.
        ({"method": "scaffold", "payload": {"wire_dtype": "bf16"}}, "an update"),
    ],
    ids=str,
)
def test_weights_and_updates_count_as_they_travel(fields, says):
    usual = {"task": TASK, "method": "local_sgd", "stop": {"cycles": 1}}
    condition = flame.Condition(**usual | fields)
    fault = oversized_message(condition, open_learner(condition).facts)
    assert fault is None if says is None else says in fault.what


def test_nothing_runs_before_the_refusal(refused, tmp_path, monkeypatch):
    monkeypatch.setattr(chunks, "OPEN_BYTES", 100)
    refused(["run", "toy", "--mode", "both", "--yes"], "a message of a real run", "LoRA")
    with pytest.raises(ConfigError, match="a message of a real run"):
        flame.run(flame.Condition(stop={"cycles": 1}), "real", runs=tmp_path / "none")
    assert not (tmp_path / "none").exists()
