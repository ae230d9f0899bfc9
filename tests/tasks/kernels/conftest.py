"""Whether a product is faster depends on the processor, so tests choose the verdicts."""

import pytest

from flame.tasks import kernels
from flame.tasks.kernels import frozen, trial


@pytest.fixture
def verdicts(monkeypatch):
    """Verdicts by the name of a product; any other passes if torch has it. Tiny maps count too."""
    given = {}
    monkeypatch.setattr(trial, "LEAST_GAIN", 0.0)
    monkeypatch.setattr(trial, "REPEATS", 1)
    monkeypatch.setattr(frozen, "SMALLEST", 1)
    monkeypatch.setattr(
        kernels,
        "verdict",
        lambda product: (
            given.get(product.name) or product.why_missing() or trial.try_product(product)
        ),
    )
    return given
